/** What a handler can do: the context, refusals, tables and journals. */
import { type Change, Changes, search } from "./changes.js";
import { marshal, marshalInput } from "./codec.js";
import { type Address, type Caller, EMPTY, type Emission, type Entry, type Packed, type Page, type Rejection, type Result, type Step, type Task, type Waiting, compare, micros } from "./protocol.js";
import { marshalOver, noteOverwrite, unmarshalEntry } from "./rebuilt.js";
import type { Given, Message } from "./schema.js";
import { END, Gaps, Pages, following } from "./spans.js";
import { isDate } from "./values.js";

const CODES = { NOT_FOUND: 5, ALREADY_EXISTS: 6, PERMISSION_DENIED: 7, FAILED_PRECONDITION: 9, OUT_OF_RANGE: 11 };

const MAX_LOG_LINES = 100;

/** Shortens a text to what a node keeps at most. */
const cut = (value: unknown) => String(value).slice(0, 4096);

function texts(values: Record<string, unknown>): Record<string, string> {
  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, cut(value)]));
}

/** A handler's deliberate decision that a message has no effect. */
export class Refusal extends Error {
  constructor(message: string, readonly result: Result) {
    super(message);
  }
}

const REFUSAL = Symbol.for("writ.refusal");
Object.defineProperty(Refusal.prototype, REFUSAL, { value: true });

/** Returns the result of a Refusal, even if another copy of the library has made it. */
export function refusalOf(error: unknown): Result | undefined {
  return error instanceof Error && REFUSAL in error ? (error as Error as Refusal).result : undefined;
}

/** Rejects a command. The rejection is stored, and every retry with the same key gets it. */
export class Reject extends Refusal {
  /** Only the library uses this. */
  readonly rejection: Rejection;

  constructor(reason: string, message = "", options: { code?: keyof typeof CODES | undefined; details?: Record<string, string> | undefined } = {}) {
    super(reason, {});
    const code = CODES[options.code ?? "FAILED_PRECONDITION"];
    this.rejection = this.result.reject = { code, reason: String(reason), message: cut(message), details: texts(options.details ?? {}) };
  }
}

/** Refuses a malformed message, and stores nothing. Use Reject for checks that depend on state or time. */
export class Invalid extends Refusal {
  constructor(field: string, problem: string) {
    super(`${field} ${problem}`, { invalid: [{ field: String(field), problem: cut(problem) }] });
  }
}

/**
 * Asks for the message to be retried after a pause. Nothing is stored.
 * A sink function may throw it only if this attempt has had no effect, and its client sends each request once.
 */
export class NotYet extends Refusal {
  constructor(pauseMs: number, reason: string, message = "") {
    super(reason, { not_yet: { pause: micros(pauseMs), reason: String(reason), message: cut(message) } });
  }
}

/** Accepts an event without any effect, and without creating the entity. */
export class Ignore extends Refusal {
  constructor() {
    super("the event is ignored", { ignore: true });
  }
}

/** A kind or a sink, or its name. */
export type Destination = string | { readonly name: string };

/** The options of Context.setTimer. A repeating timer needs catchUp. */
export type TimerOptions = TimerSettings & ({ catchUp: NonNullable<TimerSettings["catchUp"]> } | { everyMs?: undefined; cron?: undefined; months?: undefined });

/** When a timer fires. Set at most one of everyMs, cron and months. */
export interface TimerSettings {
  /** When the timer is due. */
  at?: Date | undefined;
  /** How long from now the timer is due, if no time is given. */
  afterMs?: number | undefined;
  /** Makes the message an event to this kind and id. Otherwise it is a command to the entity itself. */
  to?: readonly [Destination, string] | undefined;
  /** Repeats at this interval. */
  everyMs?: number | undefined;
  /** Repeats at the times of a cron expression, such as "0 9 * * MON". */
  cron?: string | undefined;
  /** Repeats after this many calendar months. */
  months?: number | undefined;
  /** The time from which the months are counted, if that is not the first occurrence. */
  anchor?: Date | undefined;
  /** The IANA time zone of the calendar. The default is UTC. */
  zone?: string | undefined;
  /** After missed occurrences, a repeating timer fires for the oldest ("once"), the latest ("skip"), or "all". */
  catchUp?: "once" | "skip" | "all" | undefined;
}

export function pack<T extends object>(type: Message<T>, value: Given<T>): Packed {
  return { type: type.name, data: marshal(type, value) };
}

/** Is like pack for a client's command or query. */
export function packInput<T extends object>(type: Message<T>, value: Given<T>): Packed {
  return { type: type.name, data: marshalInput(type, value) };
}

// The node would replace half of a surrogate pair, so that two ids could become one.
export function text(what: string, value: string): string {
  if (typeof value !== "string" || !value.isWellFormed()) throw new TypeError(`${what} must be a well-formed string`);
  return value;
}

export function address(to: Destination, id: string): Address {
  return { kind: typeof to === "string" ? to : to.name, id: text("the id", id) };
}

const encoder = new TextEncoder(), decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const keyOf = (key: string) => encoder.encode(text("the key", key));

/** The library's side of one call of a handler. */
export class Turn {
  readonly result: Result = {};
  /** The handler's changes, in the order in which it made them. */
  readonly changes: Change[] = [];
  /** The names of the pending replies that the handler has completed. */
  readonly completed = new Set<string>();
  need: Result["need"];
  /** The promises that the handler has created. */
  readonly promises: Promise<unknown>[] = [];
  /** The state that the handler has got. */
  state: object = {};
  private readonly own = new Changes();
  private readonly tables = new Map<string, { pages: Pages; gaps: Gaps }>();

  constructor(readonly task: Task, readonly step: Step, readonly stored: Uint8Array, readonly exists: boolean, private readonly earlier: Changes) {}

  /** Returns the turn as it was before the handler ran. */
  afresh(): Turn {
    return new Turn(this.task, this.step, this.stored, this.exists, this.earlier);
  }

  write(change: Change): void {
    this.changes.push(change);
    this.own.add(change);
    if (change.value) this.tables.get(change.table)?.gaps.fill(change.key);
  }

  get(table: string, key: Uint8Array): Packed | undefined {
    const changed = this.firstChange(table, key);
    if (changed && compare(changed.key, key) === 0) return changed.value;
    const { entries = [] } = this.known(table).pages.at(key) ?? this.abort({ table, from: key, keys: [key] });
    const stored = entries[search(entries, key)];
    return stored && compare(stored.key ?? EMPTY, key) === 0 ? stored.value : undefined;
  }

  /** Asks the node for all of the keys that it has not sent. */
  load(table: string, wanted: Uint8Array[]): void {
    const keys = wanted.filter((key) => !this.isLoaded(table, key)).sort(compare);
    if (keys[0]) this.abort({ table, from: keys[0], keys });
  }

  /** Returns the first entry with from ≤ key < to. */
  first(table: string, from: Uint8Array, to: Uint8Array): { key: Uint8Array; value: Packed } | undefined {
    const { pages, gaps } = this.known(table);
    for (let key = gaps.after(from); compare(key, to) < 0; key = gaps.after(key)) {
      const changed = this.firstChange(table, key);
      if (changed && compare(changed.key, key) === 0) {
        if (changed.value) return { key, value: changed.value };
        key = following(key);
        gaps.add(from, key);
        continue;
      }
      const { entries = [], to: end = END } = pages.at(key) ?? this.abort({ table, from: key });
      const stored = entries[search(entries, key)];
      if (stored?.value && compare(stored.key ?? EMPTY, key) === 0) return { key, value: stored.value };
      const next = stored?.key ?? end;
      key = changed && compare(changed.key, next) < 0 ? changed.key : next;
    }
    return undefined;
  }

  /** Returns the last entry with from ≤ key < to. */
  last(table: string, from: Uint8Array, end: Uint8Array): { key: Uint8Array; value: Packed } | undefined {
    const { gaps } = this.known(table);
    for (let to = gaps.before(end); compare(from, to) < 0; to = gaps.before(to)) {
      const { entries = [], from: pageStart = EMPTY } = this.pageBefore(table, from, to);
      const floor: Uint8Array = compare(pageStart, from) > 0 ? pageStart : from;
      // The latest change comes last, and so wins among equal keys.
      const candidates: (Entry | undefined)[] = [entries[search(entries, to) - 1], this.earlier.last(table, to), this.own.last(table, to)];
      const found = candidates.reduce((best, next) => (next && (!best || compare(next.key ?? EMPTY, best.key ?? EMPTY) >= 0) ? next : best));
      const key: Uint8Array | undefined = found && compare(found.key ?? EMPTY, floor) >= 0 ? found.key ?? EMPTY : undefined;
      if (key && found?.value) return { key, value: found.value };
      if (key) gaps.add(key, end);
      to = key ?? floor;
    }
    return undefined;
  }

  /** Reports whether an entry can be read without asking the node. */
  isLoaded(table: string, key: Uint8Array): boolean {
    const changed = this.firstChange(table, key);
    return (changed && compare(changed.key, key) === 0) || this.known(table).pages.at(key) !== undefined;
  }

  /** Returns the latest change to the first changed key that is not below from. */
  private firstChange(table: string, from: Uint8Array): Change | undefined {
    const own = this.own.first(table, from), earlier = this.earlier.first(table, from);
    return own && (!earlier || compare(own.key, earlier.key) <= 0) ? own : earlier;
  }

  private known(table: string): { pages: Pages; gaps: Gaps } {
    const known = this.tables.get(table) ?? { pages: new Pages((this.task.pages ?? []).filter((p) => p.table === table)), gaps: new Gaps() };
    this.tables.set(table, known);
    return known;
  }

  /** Returns a page that covers the keys just below to. */
  private pageBefore(table: string, from: Uint8Array, to: Uint8Array): Page {
    const { pages } = this.known(table), page = pages.before(to);
    if (page) return page;
    for (let sent = pages.at(from); sent?.to; sent = pages.at(from)) from = sent.to; // a node refuses a from that it has already sent
    return this.abort({ table, from, reverse: true, to: to === END ? undefined : to });
  }

  waiting(which: "pending" | "all_pending"): Waiting[] {
    const list = this.step[which] ?? this.abort({ pending: true });
    return list.filter(({ name }) => !this.completed.has(name));
  }

  isRunning(saga: string, label: string): boolean {
    if (this.step.handler === "query") throw new TypeError("a query cannot ask whether a saga is running: keep a status in the state");
    if (!this.task.saga_trees) return false; // World runs no sagas
    return (this.step.sagas?.find((state) => state.saga === saga && state.label === label) ?? this.abort({ saga: { saga, label } })).running;
  }

  private abort(need: Result["need"]): never {
    this.need ??= need;
    throw new Error("the handler needs data that the node has not sent, and will run again");
  }
}

/** One call of a handler. Its changes commit together with the state, or not at all. */
export class Context {
  readonly tenant: string;
  readonly kind: string;
  readonly id: string;
  /** Whether the entity had a state before this message. It has no meaning in a query. */
  readonly exists: boolean;
  /** The leader's clock. Use it in place of new Date(). */
  readonly time: Date;
  /** The time at which the timer was due, if a timer sent the message. */
  readonly due?: Date | undefined;
  /** The emitter of the event, or who has answered a request. Its fields are empty in a command. */
  readonly source: Address;
  readonly caller: Caller;
  /** The entity that has requested the command. Its fields are empty if another caller has sent it. */
  readonly requester: Address;
  /** The W3C trace context of the message, or "". Use it for diagnostics only, never for a decision. */
  readonly traceparent: string;

  /** Only the library uses turn. */
  constructor(readonly turn: Turn) {
    const { task, step } = turn;
    [this.tenant, this.kind, this.id, this.exists] = [task.tenant ?? "", task.kind, task.id, turn.exists];
    this.time = new Date((task.time ?? 0) / 1000);
    this.due = step.due ? new Date(step.due / 1000) : undefined;
    this.source = step.source ?? { kind: "", id: "" };
    this.caller = step.caller ?? {};
    this.requester = step.requester ?? { kind: "", id: "" };
    this.traceparent = step.traceparent ?? "";
  }

  /** Sends an event to an entity or a sink. A key names the external effect that the event stands for. */
  emit<E extends object>(to: Destination, id: string, type: Message<E>, event: Given<E>, keyOrOptions?: string | EmitOptions): void {
    const { key, deadline, newChain } = emitOptions(keyOrOptions);
    const emission: Emission = { to: address(to, id), message: pack(type, event), key: key === undefined ? key : text("the key", key) };
    if (deadline) emission.deadline = Math.max(1, micros(deadline));
    if (newChain) emission.new_chain = true;
    (this.turn.result.events ??= []).push(emission);
  }

  /** Sets a timer, or replaces the one with the same name. */
  setTimer<M extends object>(name: string, type: Message<M>, message: Given<M>, options: TimerOptions): void {
    const { at, anchor, afterMs = 0, everyMs = 0, to, cron, months, zone, catchUp } = options;
    const sent = to ? { to: address(...to), event: pack(type, message) } : { command: pack(type, message) };
    const times = { at: at && micros(at), anchor: anchor && micros(anchor), after: micros(afterMs), every: micros(everyMs) };
    (this.turn.result.timers ??= []).push({ name: text("the name", name), set: { ...sent, ...times, cron, months, zone, catch_up: catchUp } });
  }

  /** Changes when a timer is due. It does nothing if there is no such timer. */
  moveTimer(name: string, at: Date): void {
    (this.turn.result.timers ??= []).push({ name: text("the name", name), move_to: micros(at) });
  }

  /** Removes a timer, if it exists. */
  cancelTimer(name: string): void {
    (this.turn.result.timers ??= []).push({ name: text("the name", name) });
  }

  /** Defers the command's reply. What the handler returns is the fallback at the deadline, and may be undefined. */
  replyLater(withinMs: number): undefined {
    this.turn.result.reply_later = micros(withinMs);
    return undefined;
  }

  /** Deletes the entity, with its tables, journals and timers. */
  delete(): void {
    this.turn.result.delete = true;
  }

  /** Writes a line to the node's log when the handler's changes commit. */
  log(message: string, attrs: Record<string, unknown> = {}, level: "debug" | "info" | "warn" | "error" = "info"): void {
    const lines = (this.turn.result.logs ??= []);
    if (lines.length < MAX_LOG_LINES) lines.push({ level: String(level), message: cut(message), attrs: texts(attrs) });
  }

  /** Runs code whose promises nobody awaits, such as the export of a span. It must not touch the state or the context. */
  background<T>(run: () => T): T {
    const { promises } = this.turn, count = promises.length;
    try {
      return run();
    } finally {
      promises.length = count;
    }
  }
}

/** Entries that each entity keeps beside its state, ordered by the UTF-8 bytes of their keys. */
export class Table<V extends object> {
  constructor(readonly name: string, readonly value: Message<V>) {}

  /** Returns a copy of the entry, if there is one. To store a change, call put. */
  get(c: Context, key: string): V | undefined {
    const found = c.turn.get(this.name, keyOf(key));
    return found && unmarshalEntry(this.value, found.data ?? EMPTY, this.name, key);
  }

  /** Returns copies of the entries that exist, in the order of the keys. It asks the node at most once. */
  getMany(c: Context, keys: Iterable<string> & object): Map<string, V> {
    if (typeof keys === "string") throw new TypeError("getMany takes a list of keys: for one key, call get");
    const unique = [...new Set(keys)], found = new Map<string, V>();
    c.turn.load(this.name, unique.map(keyOf));
    for (const key of unique) {
      const value = this.get(c, key);
      if (value) found.set(key, value);
    }
    return found;
  }

  /** Adds or replaces an entry. */
  put(c: Context, key: string, value: Given<V>): void {
    noteOverwrite(this.name, key);
    const from = keyOf(key), data = marshalOver(this.value, value, ({ hasUnknownKeys }) => {
      // Loading an entry runs the handler again, which is worthwhile only to protect unknown keys.
      if (!hasUnknownKeys && !c.turn.isLoaded(this.name, from)) return EMPTY;
      return c.turn.get(this.name, from)?.data ?? EMPTY;
    });
    c.turn.write({ table: this.name, key: from, value: { type: this.value.name, data } });
  }

  /** Removes an entry, if it exists. */
  delete(c: Context, key: string): void {
    noteOverwrite(this.name, key);
    c.turn.write({ table: this.name, key: keyOf(key) });
  }

  /** Yields the entries with from ≤ key < to. An empty to means no upper bound. */
  *range(c: Context, from = "", to = "", { reverse = false } = {}): Generator<[string, V], void> {
    let low: Uint8Array = keyOf(from);
    let high: Uint8Array = to ? keyOf(to) : END;
    for (;;) {
      const at = reverse ? c.turn.last(this.name, low, high) : c.turn.first(this.name, low, high);
      if (!at) return;
      const key = decoder.decode(at.key);
      yield [key, unmarshalEntry(this.value, at.value.data ?? EMPTY, this.name, key)];
      [low, high] = reverse ? [low, at.key] : [following(at.key), high];
    }
  }
}

/** A history of events that each entity keeps. */
export class Journal<E extends object> {
  constructor(readonly name: string, readonly event: Message<E>) {}

  /** Adds an entry, which commits together with the state. */
  append(c: Context, event: Given<E>): void {
    (c.turn.result.journal ??= []).push({ journal: this.name, event: pack(this.event, event) });
  }

  /** Removes all of the entity's entries. Their numbering continues. */
  clear(c: Context): void {
    (c.turn.result.journal ??= []).push({ journal: this.name });
  }
}

/** The optional properties of a request to a sink. */
export interface EmitOptions {
  /** Names the external effect that the request stands for. */
  key?: string | undefined;
  /** A request that has certainly had no effect by then is never sent, and its answer is expired. Compute it from Context.time. */
  deadline?: Date | undefined;
  /**
   * Makes the request the first of a new chain of events. A chain is parked with HOP_LIMIT after 64 events, which stops
   * an endless loop. Set it if each answer's handler sends the next request, and the work has an end.
   */
  newChain?: boolean | undefined;
}

function emitOptions(given?: string | EmitOptions): EmitOptions {
  if (typeof given !== "object") return { key: given };
  const { key, deadline, newChain, ...others } = given;
  if (isDate(given) || Object.keys(others).length > 0) throw new TypeError("give emit a key, or { key, deadline, newChain }");
  if (deadline !== undefined && !isDate(deadline)) throw new TypeError("the deadline must be a Date, such as new Date(c.time.getTime() + 60_000)");
  return { key, deadline, newChain };
}
