/** Finds ordinary JavaScript in handlers that would silently have no effect. Such a handler fails. */
import { marshal, unmarshal } from "./codec.js";
import { allContainers } from "./jsontext.js";
import { tryLoad } from "./node.js";
import { type RawRequest, type Result, compare } from "./protocol.js";
import type { Message } from "./schema.js";
import { orUndefined } from "./values.js";

const NOT_STORED = "the handler returned a new or copied state, which is not stored: change the state in place, as in s.n += 1";

const isSame = (type: Message<object>, a: object, b: object) => compare(marshal(type, a), marshal(type, b)) === 0;
const isOther = (value: unknown, state: object): value is object => typeof value === "object" && value !== null && value !== state;

/** Fails a handler without a reply that returns changes to the state, which it should have made in place. */
export function checkReturned(type: Message<object>, value: unknown, state: object, stored: Uint8Array): void {
  if (!isOther(value, state)) return;
  const names = Object.keys(value), isSpread = names.length === type.names.size;
  if (!names.every((name) => type.names.has(name))) return;
  if (allContainers(state).has(value)) return; // an arrow function has returned what it assigned
  if (orUndefined(() => isSame(type, { ...state, ...value }, state)) ?? true) return;
  if (isSpread || isSame(type, state, unmarshal(type, stored))) throw new TypeError(NOT_STORED);
}

/** Fails a handler that leaves its state unchanged, and replies with another value of the state's type. */
export function checkReply(type: Message<object>, reply: unknown, state: object, stored: Uint8Array): void {
  if (isOther(reply, state) && !isSame(type, reply, state) && isSame(type, state, unmarshal(type, stored))) {
    throw new TypeError(`${NOT_STORED}. If it is only a reply, give the command or saga the option returnsView`);
  }
}

let requests: RawRequest[] | undefined;

/** Tells watchRequests of a request that the running handler has made. */
export function noteRequest(request: RawRequest): void {
  requests?.push(request);
}

/** Runs a handler, and fails it if it has made a request that it does not return. */
export function watchRequests<T>(result: Result, handler: () => T): T {
  const made: RawRequest[] = (requests = []);
  try {
    const reply = handler(), sent = result.undo ? [result.undo] : result.next?.requests;
    const unsent = made.filter((request) => !sent?.some((r) => r === request || r.undo === request)).pop();
    if (unsent) {
      throw new TypeError(`the handler made a request ${unsent.message.type} that is never sent: return the request from a saga's step or undo, `
        + "make it only in the branch that returns it, or use emit");
    }
    return reply;
  } finally {
    requests = undefined;
  }
}

const v8 = tryLoad("v8");
const continued = new WeakSet<Promise<unknown>>();

/** Reports whether no code has attached to a promise, and so might handle its failure. */
export const isLoose = (promise: Promise<unknown>) => !continued.has(promise);

/** Reports each new promise until the returned function is called. */
export function watchPromises(created: (promise: Promise<unknown>) => void): () => void {
  try {
    return v8?.promiseHooks.onInit((promise, parent) => {
      if (parent) continued.add(parent);
      created(promise);
    }) ?? (() => undefined);
  } catch { // another runtime than Node.js
    return () => undefined;
  }
}

export const STRAY_PROMISE = "must be a plain function, but it called an async function or created a promise: use for…of and functions "
  + "without async, call other systems through a sink, and wrap telemetry in c.background()";

// A result waits this long for the promises that its handler has left behind.
const SETTLE_MS = 100;

/**
 * Waits briefly for a handler's promises, and reports whether one has failed, or has changed what effects returns.
 * After the wait, such a mistake can only be logged.
 */
export async function misbehave(promises: readonly Promise<unknown>[], effects: () => string, name: string): Promise<boolean> {
  const before = effects();
  let wrong = false, late = false, timer: ReturnType<typeof setTimeout> | undefined;
  const found = (error: unknown) => {
    if (!wrong) console.error(`writ: ${late ? "after its result was sent, " : ""}a promise in the handler of ${name} has failed:`, error);
    wrong = true;
  };
  const compareEffects = () => {
    if (effects() !== before) throw new TypeError("it changed the state or used the context after the handler had returned");
  };
  await Promise.race([
    Promise.all(promises.map((promise) => promise.then(compareEffects).catch(found))),
    new Promise((resolve) => (timer = setTimeout(resolve, SETTLE_MS))),
  ]);
  clearTimeout(timer);
  late = true;
  return wrong;
}
