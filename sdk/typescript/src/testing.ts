/** Runs an app's handlers in memory and in virtual time, without a node. */
import type { App } from "./app.js";
import { Changes } from "./changes.js";
import { exceededLimit } from "./checks.js";
import { marshalFor, returnedAs, unmarshal } from "./codec.js";
import { Journal, packInput, refusalOf } from "./context.js";
import { elementsOf } from "./corrections.js";
import { NotExecutedError, OutcomeUnknownError, RejectedError, WritError } from "./errors.js";
import { Heap } from "./heap.js";
import { step as jsonStep } from "./jsonfield.js";
import type { Command, Kind, Query, Sink } from "./kind.js";
import { type Address, EMPTY, type Emission, type Packed, type RawAnswer, type Rejection, type Result, type Step, type Timer, compare, micros, succeeded } from "./protocol.js";
import { type Input, type Message, type Returned, textOf } from "./schema.js";
import { textProblem } from "./text.js";
import { fieldOf } from "./values.js";

const MAX_MESSAGES = 100_000;

/** cause names the command that led to the message. */
interface Delivery { to: Address; step: Step; cause: string }
type Outcome = Uint8Array | Rejection | OutcomeUnknownError;

interface SetTimer { due: number; timer: Timer; cause: string }
interface Deferred { due: number; command: Packed; fallback?: Uint8Array | undefined }
/** A timer or a deadline. It is outdated once its entity no longer has it. number counts up. */
interface Due { entity: Entity; name: string; what: SetTimer | Deferred; number: number }

class Entity {
  state?: Uint8Array;
  readonly tables = new Changes();
  readonly journals = new Map<string, Packed[]>();
  readonly timers = new Map<string, SetTimer>();
  readonly pending = new Map<string, Deferred>();

  constructor(readonly address: Address, readonly number: number) {}
}

/**
 * Runs every handler twice, and fails if the results differ, which exposes side effects and clocks. It refuses what a node
 * would refuse; set checkLimits to false if your nodes have raised their limits. It does not run schedules, calendar
 * timers, indexes, expiry, sagas or requests to entities: use Runtime for those.
 */
export class World {
  private now: number;
  private readonly entities = new Map<string, Entity>();
  private readonly queue: Delivery[] = [];
  private counter = 0;
  private readonly due = new Heap<Due>((a, b) => a.what.due - b.what.due || a.entity.number - b.entity.number || Number("command" in a.what) - Number("command" in b.what) || a.number - b.number);
  /** The answers that requests without a receiver get at their deadlines. */
  private readonly expiring = new Heap<{ due: number; answer: Delivery; number: number }>((a, b) => a.due - b.due || a.number - b.number);
  private readonly commands = new Map<string, Uint8Array>();
  private readonly outcomes = new Map<string, Outcome>();
  private readonly sinks = new Map<string, (data: Uint8Array) => RawAnswer>();
  private readonly emitted: Emission[] = [];

  constructor(private readonly app: App, now = new Date("2030-01-01T00:00:00Z"), private readonly options: { checkLimits?: boolean | undefined } = {}) {
    app.manifest();
    this.now = micros(now);
  }

  /** Sends a command, and throws what Client.call would. For a deferred reply, it lets time pass. */
  call<S, C extends object, R extends object, K = never>(command: Command<S, C, R, K>, id: string, fields: Input<C, K>, options: { key?: string | undefined } = {}): R {
    const message = packInput(command.message, fields), data = message.data ?? EMPTY;
    const name = JSON.stringify([command.kind, id, message.type, options.key ?? this.commands.size]);
    if (this.options.checkLimits !== false && !(id && new TextEncoder().encode(id).length <= 255)) throw new NotExecutedError({ reason: "INVALID", detail: "an id has 1 to 255 bytes" });
    if (command.private) throw new NotExecutedError({ reason: "DENIED", detail: `${message.type} is private` });
    if (compare(this.commands.get(name) ?? data, data) !== 0) throw new NotExecutedError({ reason: "KEY_REUSED", detail: "the key was used with other fields" });
    if (!this.commands.has(name)) {
      const result = answered(this.run({ to: { kind: command.kind, id }, step: { handler: "command", message, caller: { client: "anybody" } }, cause: name }));
      this.commands.set(name, data);
      if (result.reply_later === undefined) this.outcomes.set(name, result.reject ?? result.reply ?? EMPTY);
    }
    if (!this.outcomes.has(name)) this.quiesce();
    while (!this.outcomes.has(name)) this.fire(Infinity);
    return replyOf(command.reply, this.outcomes.get(name));
  }

  /** Runs a query, and returns its reply. */
  ask<Q extends object, R extends object, K = never>(query: Query<Q, R, K>, id: string, fields: Input<Q, K>): R {
    const result = answered(this.run({ to: { kind: query.kind, id }, step: { handler: "query", message: packInput(query.query, fields) }, cause: "" }));
    if (result.reject) throw new WritError({ reason: "INVALID", detail: `${result.reject.reason}: ${result.reject.message}` });
    return replyOf(query.reply, result.reply);
  }

  /** Returns an entity's state. */
  get<S extends object>(kind: Kind<S>, id: string): S {
    return unmarshal(kind.state, this.entity({ kind: kind.name, id }).state ?? EMPTY);
  }

  /** Returns the entries of an entity's journal, oldest first. */
  journal<S extends object, E extends object>(kind: Kind<S>, id: string, journal: Journal<E>): E[] {
    return (this.entity({ kind: kind.name, id }).journals.get(journal.name) ?? []).map(({ data = EMPTY }) => unmarshal(journal.event, data));
  }

  /** Returns the events of one type that were delivered to a sink, or to a kind outside the app. */
  sent<E extends object>(to: string, type: Message<E>): E[] {
    return this.emitted.filter((e) => e.to.kind === to && e.message.type === type.name).map((e) => unmarshal(type, e.message.data ?? EMPTY));
  }

  /** Plays the external system behind a sink. The receiver declines a request by throwing Reject. */
  answer<S, Q extends object, R extends object>(sink: Sink<S, Q, R>, receiver: (request: Q) => Returned<R>): void {
    this.sinks.set(`answer ${sink.name} ${sink.request.name}`, (data) => {
      try {
        const reply = returnedAs(sink.reply, receiver(unmarshal(sink.request, data)));
        checkFits(sink.reply, reply, sink.acceptsUnknownEnums);
        return { status: 200, reply: { type: sink.reply.name, data: marshalFor("result", sink.reply, reply) } };
      } catch (error) {
        const rejection = refusalOf(error)?.reject;
        if (rejection) return { status: 402, declined: rejection.reason };
        throw error;
      }
    });
  }

  /** Delivers all events, and those that they cause. */
  quiesce(): void {
    for (let count = 0, next = this.queue.shift(); next; next = this.queue.shift()) {
      if (++count > MAX_MESSAGES) throw new Error("the entities never stop sending events");
      const result = this.run(next);
      if (!(succeeded(result) || result.ignore || (result.reject && next.step.handler === "command"))) {
        throw new Error(`${next.to.kind}/${next.to.id} refused ${next.step.message.type}: ${JSON.stringify(result)}`);
      }
    }
  }

  /** Lets time pass, and fires the timers and deadlines that become due. */
  advance(ms: number): void {
    const end = this.now + micros(ms);
    this.quiesce();
    while (this.fire(end));
    this.now = end;
  }

  private entity(address: Address): Entity {
    const key = JSON.stringify([address.kind, address.id]);
    const entity = this.entities.get(key) ?? new Entity(address, this.counter++);
    this.entities.set(key, entity);
    return entity;
  }

  private handles(kind: string, handler: string): boolean {
    return this.app.definitions.get(kind)?.handlers.has(handler) === true;
  }

  private schedule(entity: Entity, name: string, what: SetTimer | Deferred): void {
    if ("command" in what) entity.pending.set(name, what);
    else entity.timers.set(name, what);
    this.due.push({ entity, name, what, number: this.counter++ });
  }

  private fire(end: number): boolean {
    const isOutdated = ({ entity, name, what }: Due) => entity.timers.get(name) !== what && entity.pending.get(name) !== what;
    while (this.due.first && isOutdated(this.due.first)) this.due.shift();
    const { first } = this.due, request = this.expiring.first;
    if (request && request.due <= Math.min(end, first?.what.due ?? end)) {
      this.expiring.shift();
      this.now = Math.max(this.now, request.due);
      this.queue.push(request.answer);
      this.quiesce();
      return true;
    }
    if (!first || first.what.due > end) return false;
    const { entity, name, what, what: { due } } = first, to = entity.address;
    this.now = Math.max(this.now, due);
    if ("command" in what) {
      if (this.handles(to.kind, `deadline ${what.command.type}`)) this.queue.push({ to, step: { handler: "deadline", message: what.command, due }, cause: name });
      this.quiesce();
      this.giveUp(entity, name, "REPLY_TIMEOUT");
    } else {
      const { timer, cause } = what;
      entity.timers.delete(name);
      if (timer.every) this.schedule(entity, name, { due: due + timer.every, timer, cause: "" });
      if (timer.to && timer.event) this.emit(to, cause, { to: timer.to, message: timer.event });
      if (timer.command) this.queue.push({ to, step: { handler: "command", message: timer.command, caller: { timer: name }, due }, cause });
    }
    this.quiesce();
    return true;
  }

  private giveUp(entity: Entity, name: string, reason: string): void {
    const pending = entity.pending.get(name);
    if (pending) this.outcomes.set(name, pending.fallback ?? new OutcomeUnknownError({ reason, detail: "the reply was not completed" }));
    entity.pending.delete(name);
  }

  private run(delivery: Delivery): Result {
    const { to, step, cause } = delivery, entity = this.entity(to);
    step.all_pending = [...entity.pending].map(([name, { command }]) => ({ name, command }));
    step.pending = step.all_pending.filter(({ name }) => name === cause);
    const pages = [...(this.app.definitions.get(to.kind)?.tables.keys() ?? [])].map((table) => ({ table, entries: entity.tables.of(table) }));
    const task = { tenant: "default", ...to, time: this.now, exists: entity.state !== undefined, state: entity.state, pages, steps: [step] };
    jsonStep.generated = false;
    const [result = {}] = this.app.runTask(task), [again] = onAnotherDay(() => this.app.runTask(task));
    if (result.error || result.need) throw new Error(`the handler of ${step.message.type} failed: ${result.error ?? "it uses a foreign table"}`);
    if (digest(result) !== digest(again) && !jsonStep.generated) {
      throw new Error(`the handler of ${step.message.type} depends on more than its arguments: use c.time for the time, and a sink for other systems`);
    }
    const excess = this.options.checkLimits !== false && exceededLimit(result);
    if (excess) throw new NotExecutedError({ reason: "TOO_LARGE", detail: excess });
    if (result.next || result.signals) throw new Error(`${step.message.type} uses a saga, which World does not run: test it with Runtime`);
    for (const { to: { kind }, message } of result.events ?? []) {
      if (this.handles(to.kind, `answer ${kind} ${message.type}`) && !this.app.definitions.get(to.kind)?.requests.has(`${kind} ${message.type}`)) {
        throw new Error(`World does not run requests to entities: test ${step.message.type} with Runtime`);
      }
      if (this.app.definitions.has(kind) && !this.handles(kind, `event ${message.type}`)) throw new Error(`the kind ${kind} has no handler for the event ${message.type}`);
    }
    if (succeeded(result) && step.handler !== "query") this.commit(delivery, entity, result);
    return result;
  }

  private commit({ to, step, cause }: Delivery, entity: Entity, result: Result): void {
    entity.state = result.state ?? entity.state ?? EMPTY;
    for (const { table = "", key = EMPTY, value } of result.entries ?? []) entity.tables.apply({ table, key, value });
    for (const { journal, event } of result.journal ?? []) {
      const events = entity.journals.get(journal) ?? [];
      if (event) events.push(event);
      entity.journals.set(journal, event ? events : []);
    }
    for (const { name, set, move_to } of result.timers ?? []) {
      const old = entity.timers.get(name);
      entity.timers.delete(name);
      if (set && !set.cron && !set.months) this.schedule(entity, name, { due: set.at ?? this.now + (set.after ?? 0), timer: set, cause });
      if (old && move_to !== undefined) this.schedule(entity, name, { ...old, due: move_to });
    }
    for (const { name, reply, reject } of result.completions ?? []) {
      entity.pending.delete(name);
      this.outcomes.set(name, reject ?? reply ?? EMPTY);
    }
    if (result.reply_later !== undefined) this.schedule(entity, cause, { due: this.now + result.reply_later, command: step.message, fallback: result.reply });
    for (const emission of result.events ?? []) this.emit(to, cause, emission);
    if (result.delete) {
      for (const name of entity.pending.keys()) this.giveUp(entity, name, "REPLY_ABANDONED");
      entity.timers.clear();
      this.entities.delete(JSON.stringify([to.kind, to.id]));
    }
  }

  private emit(from: Address, cause: string, emission: Emission): void {
    const { to, message } = emission;
    if (this.app.definitions.has(to.kind)) {
      if (emission.deadline) throw new TypeError(`the event to ${to.kind} has a deadline: only a request to a sink can have one`);
      this.queue.push({ to, step: { handler: "event", message, source: from }, cause });
      return;
    }
    this.emitted.push(emission);
    const key = `answer ${to.kind} ${message.type}`, respond = this.sinks.get(key);
    if (!this.handles(from.kind, key)) return;
    const delivery = (answer: RawAnswer): Delivery => ({ to: from, step: { handler: "answer", message, source: to, answer }, cause });
    const due = emission.deadline, expired = delivery({ declined: "not sent: its deadline has passed", expired: true });
    if (due && due <= this.now) this.queue.push(expired);
    else if (respond) this.queue.push(delivery(respond(message.data ?? EMPTY)));
    else if (due) this.expiring.push({ due, answer: expired, number: this.counter++ });
  }
}

/** Throws for a receiver's reply that a node would park. */
function checkFits(message: Message<object>, reply: object, acceptsUnknownEnums: boolean): void {
  const parked = (name: string, problem: string) => new Error(`a node would park this reply, because ${message.name}.${name} ${problem}`);
  for (const [name, field] of message.fields.values()) {
    const { type, traits } = field, value = fieldOf(reply ?? {}, name), text = textOf(type);
    if (value === undefined && traits.required) throw parked(name, "is required");
    for (const item of elementsOf(field, value)) {
      if (type.name === "message") checkFits(type.of(), item as object, acceptsUnknownEnums);
      const isUndeclared = type.name === "enum" ? typeof item === "number" && !type.of.names.has(item) : text?.members && textProblem(text, String(item));
      if (isUndeclared && !acceptsUnknownEnums) throw parked(name, `has the undeclared member ${String(item)}`);
    }
  }
}

/** Runs a function with the clock set ahead. Two runs of a handler would otherwise often share a millisecond. */
function onAnotherDay<T>(run: () => T): T {
  const real = Date, now = () => real.now() + 400 * 86_400_000 + 3_661_001;
  globalThis.Date = new Proxy(real, {
    construct: (target, args, subclass) => Reflect.construct(target, args.length > 0 ? args : [now()], subclass) as Date,
    get: (target, name) => (name === "now" ? now : (Reflect.get(target, name) as unknown)),
  });
  try {
    return run();
  } finally {
    globalThis.Date = real;
  }
}

function digest(result?: Result): string {
  return JSON.stringify(result, (_, value: unknown) => (value instanceof Uint8Array ? value.join() : value));
}

function answered(result: Result): Result {
  const { invalid, not_yet: later } = result;
  if (invalid) {
    const detail = invalid.map(({ field, problem }) => `${field} ${problem}`).join("; ");
    throw new NotExecutedError({ reason: "INVALID", detail, metadata: { field: invalid[0]?.field ?? "" } });
  }
  if (later) throw new NotExecutedError({ reason: "NOT_YET", detail: later.message, metadata: { waits_for: later.reason } });
  return result;
}

function replyOf<R extends object>(type: Message<R>, outcome: Outcome = EMPTY): R {
  if (outcome instanceof Uint8Array) return unmarshal(type, outcome);
  if (outcome instanceof OutcomeUnknownError) throw outcome;
  throw new RejectedError({ reason: outcome.reason || "REJECTED", detail: outcome.message, metadata: outcome.details }, false, 0);
}
