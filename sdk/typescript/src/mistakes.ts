/** Finds ordinary JavaScript in handlers that would silently have no effect. It warns, or fails if the app is strict. */
import { marshal, unmarshal } from "./codec.js";
import { refusalOf } from "./context.js";
import { type PromiseHooks, load, process } from "./node.js";
import { type RawRequest, type Result, compare } from "./protocol.js";
import type { Message } from "./schema.js";

const IN_PLACE = "change the state in place, as in s.n += 1";
const AS_VIEW = "If it is only a reply, give the command the option returnsView";
const NOT_STORED = `returned a changed copy of the state, which is not stored: ${IN_PLACE}`;
const ORIGINAL = Symbol("original");
const warned = new Set<string>();

/** Logs a problem of the handler of a message, once. */
export function warn(name: string, problem: string): void {
  const text = `writ: the handler of ${name} ${problem}`;
  if (!warned.has(text)) console.warn(text);
  warned.add(text);
}

function differs(type: Message<object>, value: unknown, state: object): boolean {
  if (value === state || typeof value !== "object" || !value) return false;
  const names = Object.keys(value);
  if (names.length !== type.names.size || !names.every((name) => type.names.has(name))) return false; // a spread has all fields
  if (Object.values(state).includes(value)) return false; // an arrow function has returned what it assigned
  return compare(marshal(type, value), marshal(type, state)) !== 0;
}

/** Reports a changed state from a handler that has no reply. */
export function checkReturned(type: Message<object>, value: unknown, state: object, name: string, strict: boolean): void {
  if (!differs(type, value, state)) return;
  if (strict) throw new TypeError(`the handler ${NOT_STORED}`);
  warn(name, NOT_STORED);
}

/**
 * Reports a changed copy of a state that itself is unchanged. A new object with the state's fields may be an ordinary
 * reply, such as the amount taken, so it only gets a warning.
 */
export function checkReply(type: Message<object>, reply: unknown, state: object, stored: Uint8Array, name: string, strict: boolean, rerun: (state: object) => unknown): void {
  if (!differs(type, reply, state)) return;
  const original = unmarshal(type, stored);
  if (compare(marshal(type, state), marshal(type, original)) !== 0) return;
  if (strict && ORIGINAL in Object(rerun(Object.assign(original, { [ORIGINAL]: true })))) throw new TypeError(`the handler ${NOT_STORED}. ${AS_VIEW}`); // a spread copies the symbol
  warn(name, `returned a new ${type.name}, which is not stored: ${IN_PLACE}. ${AS_VIEW}`);
}

/** Warns of a step that replies with a changed copy of a state that itself is unchanged. */
export function checkSagaReply(type: Message<object>, reply: unknown, state: object, stored: Uint8Array, name: string): void {
  if (!differs(type, reply, state) || compare(marshal(type, state), marshal(type, unmarshal(type, stored))) !== 0) return;
  warn(name, `${NOT_STORED}. If it is only a reply, give it its own message`);
}

let requests: RawRequest[] | undefined;

/** Tells watchRequests of a request that the running handler has made. */
export function noteRequest(request: RawRequest): void {
  requests?.push(request);
}

/** Fails an undo that has made a request but returns none, because the saga would count as undone. */
export function forbidUnsent(): void {
  if (requests?.length) throw new TypeError(`an undo made a request ${requests.pop()?.message.type}, but returned undefined: return the request`);
}

/** Runs a handler, and warns of a request that it has made but not returned. That never fails, because a step may choose one. */
export function watchRequests<T>(name: string, result: Result, handler: () => T): T {
  const made: RawRequest[] = (requests = []);
  try {
    const reply = handler(), sent = result.undo ? [result.undo] : result.next?.requests;
    const unsent = made.filter((request) => !sent?.some((r) => r === request || r.undo === request)).pop();
    if (unsent) warn(name, `made a request ${unsent.message.type} that is never sent: return it from a saga's step, or use emit`);
    return reply;
  } finally {
    requests = undefined;
  }
}

let v8: PromiseHooks | undefined = process?.getBuiltinModule?.("v8");

/** Prepares watchPromises. Before Node.js 20.16, that cannot be done synchronously. */
export async function loadPromiseHooks(): Promise<void> {
  v8 ??= await load("v8").catch(() => undefined);
}

if (process?.versions?.node) void loadPromiseHooks();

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
 * Waits briefly for a handler's promises, and reports whether one has refused the message, has changed what effects
 * returns, or in a strict app has failed in any way. After the wait, such a mistake can only be logged.
 */
export async function misbehave(promises: readonly Promise<unknown>[], effects: () => string, name: string, strict: boolean): Promise<boolean> {
  const before = effects();
  let wrong = false, late = false, timer: ReturnType<typeof setTimeout> | undefined;
  const found = (error: unknown) => {
    if (!wrong) console.error(`writ: ${late ? "after its result was sent, " : ""}a promise in the handler of ${name} has failed:`, error);
    wrong ||= strict || refusalOf(error) !== undefined || effects() !== before;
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
