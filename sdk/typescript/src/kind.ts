/** Declares a kind: its state, its handlers and its options. */
import { invalidField, marshal, needsValidation, unmarshal } from "./codec.js";
import { Context, EmitOptions, Invalid, Journal, Reject, Table } from "./context.js";
import { checkCalendar } from "./cron.js";
import { NumberedCall, RunCall, SinkFunction, runnerOf } from "./functions.js";
import { checkReply, checkReturned } from "./mistakes.js";
import { EMPTY, RawAnswer } from "./protocol.js";
import type { Message } from "./schema.js";

/** The options of App.kind. */
export interface KindOptions {
  /** The least time for which idempotency keys are remembered. */
  windowMs?: number;
  /** Removes the last records of a deleted entity once its window has passed. */
  purgeDeleted?: boolean;
  /** Deletes an entity that has committed nothing for this long. */
  expireIdleMs?: number;
  /** A version number that is stored beside states and events. It converts nothing. */
  schema?: number;
}

/** The options of Kind.command. */
export interface CommandOptions {
  /** Refuses the command from clients. Timers, jobs and the named or routed sources can send it. */
  private?: boolean;
  /** The names of sources that may send a private command without a declared route. */
  sources?: readonly string[];
  /** The results of Source.route that lead to this command. */
  routes?: readonly ReturnType<Source["route"]>[];
  /** Turns off deduplication, for a command that is harmless to repeat. */
  atLeastOnce?: boolean;
  /** The earlier full names of the command, oldest first. They share its idempotency keys. */
  formerNames?: readonly string[];
  /** Allows a reply of the state's type that differs from the state, and is not stored. */
  returnsView?: boolean;
}

/** When a schedule fires. Set either cron or everyMs. */
export interface ScheduleOptions {
  /** Repeats at the times of a cron expression, such as "0 9 * * MON". */
  cron?: string;
  /** The IANA time zone of the calendar. The default is UTC. */
  zone?: string;
  /** Repeats at this interval. */
  everyMs?: number;
  /** Shifts the intervals, which are counted from 1970-01-01 UTC. */
  afterMs?: number;
  /** After missed occurrences, fires for the oldest ("once"), the latest ("skip"), or "all". */
  catchUp?: "once" | "skip" | "all";
  /** The tenants in which it runs. The default is "default". */
  tenants?: readonly string[];
}

/** A declared query. Clients send it with ask. */
export interface Query<Q extends object, R extends object, K = never> {
  readonly kind: string;
  readonly query: Message<Q, K>;
  readonly reply: Message<R>;
}

/**
 * The outcome of one request to a sink. It also has the request's id, the status, headers and body of the response,
 * and settled, which is true if an operator decided the outcome.
 */
export interface Answer<Q, R> extends Required<Omit<RawAnswer, "reply" | "declined" | "expired">> {
  request: Q;
  reply: R;
  /** Why the request had no effect, or undefined if the receiver accepted it. */
  declined?: string;
  /** True if the request was declined because its deadline passed before it had any effect. */
  expired?: boolean;
}

/** A command whose reply is deferred. Only its first completion counts. */
export interface Pending<C, R> {
  readonly command: C;
  /** Completes the command with a reply. */
  reply(reply: Partial<R>): void;
  /** Completes the command with a rejection. It undoes nothing that the command has done. */
  reject(rejection: Reject): void;
}

type Handler<S, M, R = void> = (c: Context, state: S, message: M) => R;
type Entry = Record<string, unknown>;

const seconds = (ms?: number) => (ms === undefined ? undefined : `${(ms / 1000).toFixed(6)}s`);
const settingsText = (settings?: object) => (settings ? JSON.stringify(settings) : "");

/** Returns a function that decodes a client's message, and throws Invalid for a missing or bad value. */
function validating<M extends object>(type: Message<M>): (data: Uint8Array, c: Context) => M {
  let checked: boolean | undefined; // it is computed late, because a nested message may not be declared yet
  return (data, c) => {
    const invalid = (checked ??= needsValidation(type)) && !c.due && invalidField(type, data);
    if (invalid) throw new Invalid(...invalid);
    return unmarshal(type, data);
  };
}

/** An external system that sends commands. settings is the part of its definition that all clusters share. */
export class Source {
  constructor(readonly name: string, private readonly settings?: object) {}

  /** Turns the records of one type into a command. Pass the result in the command's routes. */
  route(type: string, route?: object): { source: string; settings: string; type: string; route: string } {
    return { source: this.name, settings: settingsText(this.settings), type, route: settingsText(route) };
  }
}

/** A kind without its types. Only the library uses it. */
export class Definition {
  readonly messages = new Set<Message<object>>();
  readonly handlers = new Map<string, Handler<object, Uint8Array, Uint8Array | void>>();
  readonly tables = new Map<string, string>();
  readonly journals = new Map<string, string>();
  /** The name and the request of each sink, separated by a space. */
  readonly requests = new Set<string>();
  /** The sink functions, under the same keys. */
  readonly functions = new Map<string, RunCall>();
  /** The sinks whose settings name the connector "worker". */
  readonly workerSinks = new Set<string>();
  private readonly lists: Record<string, unknown[]> = {};

  constructor(readonly name: string, readonly state: Message<object>, private readonly options: KindOptions, private readonly strict = false) {
    this.use(state);
  }

  use(message: Message<object>): string {
    this.messages.add(message);
    return message.name;
  }

  add<E>(section: string, entry: E): E {
    (this.lists[section] ??= []).push(entry);
    return entry;
  }

  /** Registers a handler under its role and message. argument makes its last parameter from the payload. */
  handle<S, M, R>(key: string, handler: Handler<S, M, R>, argument: (data: Uint8Array, c: Context) => M, reply?: Message<object>, options: CommandOptions = {}): void {
    const lazy = new TypeError(`the handler of the ${key} must be a plain function: call other systems through a sink`);
    if (/Async|Generator/.test(handler.constructor.name)) throw lazy;
    if (this.handlers.has(key)) throw new TypeError(`the kind ${this.name} already has a handler for the ${key}`);
    this.handlers.set(key, (c, state, data) => {
      const value: unknown = handler(c, state as S, argument(data, c));
      if (value instanceof Promise) {
        value.catch(() => undefined); // an unhandled rejection would end the process
        throw lazy;
      }
      const { stored, result, step } = c.turn;
      if (!reply) checkReturned(this.state, value, state, step.message.type, this.strict);
      if (reply === this.state && step.handler === "command" && !options.returnsView && !result.delete && result.reply_later === undefined) {
        checkReply(this.state, value, state, stored, step.message.type, this.strict, (original) => {
          const again = new Context(c.turn.afresh());
          return handler(again, original as S, argument(data, again));
        });
      }
      return !reply || (value === undefined && c.turn.result.reply_later !== undefined) ? undefined : marshal(reply, value as object);
    });
  }

  manifest(arrange: <E>(entries: E[]) => E[]): Entry {
    const { windowMs, purgeDeleted, expireIdleMs, schema } = this.options;
    const options = { window: seconds(windowMs), purge_deleted: purgeDeleted, expire_idle: seconds(expireIdleMs), schema };
    const lists = arrange(Object.entries(this.lists)).map(([section, entries]) => [section, arrange(entries)]);
    return { name: this.name, state: this.state.name, tables: Object.fromEntries(arrange([...this.tables])), ...options, ...Object.fromEntries(lists) };
  }
}

/** A type of entity whose state is S. Create it with App.kind. */
export class Kind<S extends object> {
  constructor(readonly name: string, readonly state: Message<S>, private readonly definition: Definition) {}

  /** Declares a command. The handler changes the state in place, and returns the reply. */
  command<C extends object, R extends object, K = never>(
    message: Message<C, K>, reply: Message<R>, handler: Handler<S, C, Partial<R> | undefined>, options: CommandOptions = {},
  ): Command<S, C, R, K> {
    const d = this.definition;
    d.handle(`command ${message.name}`, handler, validating(message), reply, options);
    const { sources, routes, atLeastOnce, formerNames } = options;
    const settings = { private: options.private, sources, routes, at_least_once: atLeastOnce, former_names: formerNames };
    return new Command(d, message, reply, d.add("commands", { message: d.use(message), reply: d.use(reply), ...settings }));
  }

  /** Declares an event that other entities emit to this kind. The handler changes the state in place. */
  event<E extends object>(message: Message<E>, handler: Handler<S, E>): void {
    this.definition.handle(`event ${message.name}`, handler, (data) => unmarshal(message, data));
    this.definition.add("events", this.definition.use(message));
  }

  /** Declares a query. The handler must change nothing. */
  query<Q extends object, R extends object, K = never>(query: Message<Q, K>, reply: Message<R>, handler: Handler<S, Q, Partial<R>>): Query<Q, R, K> {
    const d = this.definition;
    d.handle(`query ${query.name}`, handler, validating(query), reply);
    d.add("queries", { message: d.use(query), reply: d.use(reply) });
    return { kind: this.name, query, reply };
  }

  /** Declares a table, for data that is too large for the state. Its name is stored, so never change it. */
  table<V extends object>(name: string, value: Message<V>): Table<V> {
    if (this.definition.tables.has(name)) throw new TypeError(`the kind ${this.name} already has a table ${name}`);
    this.definition.tables.set(name, this.definition.use(value));
    return new Table(name, value);
  }

  /** Declares a journal. forMs limits the age of its entries, and last their number. */
  journal<E extends object>(name: string, event: Message<E>, retain: { forMs?: number; last?: number } = {}): Journal<E> {
    this.definition.add("journals", { name, message: this.definition.use(event), retain_for: seconds(retain.forMs), retain_last: retain.last });
    this.definition.journals.set(name, event.name);
    return new Journal(name, event);
  }

  /** Lets clients find entities by a field of the state. */
  index(name: string, field = name): void {
    this.definition.add("indexes", { name, field });
  }

  /** Gives one entity a repeating timer that exists without any command having been sent. */
  schedule<C extends object>(id: string, name: string, type: Message<C>, command: Partial<C>, options: ScheduleOptions): void {
    const { cron, zone, everyMs, afterMs, catchUp, tenants } = options;
    checkCalendar(cron, zone);
    const data = btoa(Array.from(marshal(type, command), (b) => String.fromCharCode(b)).join(""));
    const times = { cron, zone, every: seconds(everyMs), after: seconds(afterMs), catch_up: catchUp?.toUpperCase() };
    this.definition.add("schedules", { name, id, tenants, command: this.definition.use(type), data, ...times });
  }

  /** Declares an external system. settings is the part of its definition that all clusters share. */
  sink<Q extends object, R extends object>(
    name: string, request: Message<Q>, reply: Message<R>, settings?: object, options: { acceptUnknownEnums?: boolean } = {},
  ): Sink<S, Q, R> {
    const d = this.definition, entry = { name, settings: settingsText(settings), request: d.use(request), reply: d.use(reply) };
    d.requests.add(`${name} ${request.name}`);
    if (settings && (settings as { worker?: object }).worker) d.workerSinks.add(name);
    return new Sink(d, name, request, reply, d.add("sinks", { ...entry, accept_unknown_enums: options.acceptUnknownEnums || undefined }));
  }
}

/** A declared command. Clients send it with call. */
export class Command<S, C extends object, R extends object, K = never> {
  readonly kind: string;
  readonly private: boolean;

  constructor(private readonly definition: Definition, readonly message: Message<C, K>, readonly reply: Message<R>, private readonly entry: Entry) {
    [this.kind, this.private] = [definition.name, entry.private === true];
  }

  /** Returns the deferred command that led to the message being handled, if its reply is still pending. */
  pending(c: Context): Pending<C, R> | undefined {
    return this.find(c, "pending")[0];
  }

  /** Returns the entity's deferred commands of this type, oldest first. */
  allPending(c: Context): Pending<C, R>[] {
    return this.find(c, "all_pending");
  }

  /** Declares the handler that runs when a deferred reply reaches its deadline. */
  onDeadline(handler: Handler<S, Pending<C, R>>): void {
    this.definition.handle(`deadline ${this.message.name}`, handler, (_, c) => this.pending(c) as Pending<C, R>);
    this.entry.on_deadline = true;
  }

  private find({ turn }: Context, which: "pending" | "all_pending"): Pending<C, R>[] {
    return turn.waiting(which).filter(({ command }) => command.type === this.message.name).map(({ name, command }) => {
      const complete = (outcome: { reply: Uint8Array } | { reject: Reject["rejection"] }) => {
        if (!turn.completed.has(name)) (turn.result.completions ??= []).push({ name, ...outcome });
        turn.completed.add(name);
      };
      return {
        command: unmarshal(this.message, command.data ?? EMPTY),
        reply: (reply) => complete({ reply: marshal(this.reply, reply) }),
        reject: ({ rejection }) => complete({ reject: rejection }),
      };
    });
  }
}

/** An external system to which a kind sends requests Q, and which replies with R. */
export class Sink<S, Q extends object, R extends object> {
  constructor(
    private readonly definition: Definition, readonly name: string, readonly request: Message<Q>, readonly reply: Message<R>, private readonly entry: Entry,
  ) {}

  /** Sends a request. Requests with the same id are sent in order. */
  emit(c: Context, id: string, request: Partial<Q>, keyOrOptions?: string | EmitOptions): void {
    c.emit(this.name, id, this.request, request, keyOrOptions);
  }

  /**
   * Declares the function that handles the requests. It may be async, and may do I/O. It returns the reply, or throws
   * Reject or NotYet. Any other error leaves the outcome unknown.
   */
  function(body: SinkFunction<Q, R, NumberedCall>): void {
    const key = `${this.name} ${this.request.name}`;
    if (this.definition.functions.has(key)) throw new TypeError(`the sink ${this.name} already has a function for ${this.request.name}`);
    this.definition.functions.set(key, runnerOf(this.request, this.reply, body));
  }

  /** Declares the handler that gets one answer for each request. Without it, a declined request parks. */
  onAnswer(handler: Handler<S, Answer<Q, R>>): void {
    this.definition.handle(`answer ${this.name} ${this.request.name}`, handler, (data, c) => {
      const { reply, declined, expired = false, settled = false, id = "", status = 0, headers = {}, body = EMPTY } = c.turn.step.answer ?? {};
      return { request: unmarshal(this.request, data), reply: unmarshal(this.reply, reply?.data ?? EMPTY), declined, expired, settled, id, status, headers, body };
    });
    this.entry.answered = true;
  }
}
