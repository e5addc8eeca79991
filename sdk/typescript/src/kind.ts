/** Declares a kind: its state, its handlers and its options. */
import { checkCatchUp } from "./checks.js";
import { marshal, received, returnedAs } from "./codec.js";
import { type Context, type EmitOptions, Journal, Reject, Table, pack, text } from "./context.js";
import { checkCalendar } from "./cron.js";
import { type NumberedCall, type RunCall, type SinkFunction, runnerOf } from "./functions.js";
import { checkReply, checkReturned } from "./mistakes.js";
import { EMPTY, type Packed, type RawAnswer, type Rejection } from "./protocol.js";
import type { Given, Infer, Input, Message, Returned } from "./schema.js";
import { checkSinkSettings } from "./settings.js";
import type { StandardSchema } from "./standardschema.js";
import { type AnyRequest, ForeignCommand, type Join, type NamedHandler, Next, type Recovery, type Request, type RequestOptions, type RequestResult, type Step, type StepQuery, type Undo, recordNext, recordUndo, requestTo, stepQuery } from "./steps.js";
import { Validator } from "./validation.js";

/** The options of App.kind. */
export interface KindOptions {
  /** The least time for which idempotency keys are remembered. */
  windowMs?: number | undefined;
  /** Removes the last records of a deleted entity once its window has passed. */
  purgeDeleted?: boolean | undefined;
  /** Deletes an entity that has committed nothing for this long. */
  expireIdleMs?: number | undefined;
  /** A version number that is stored beside states and events. It converts nothing. */
  schema?: number | undefined;
}

/** The options of Kind.query. */
export interface QueryOptions {
  /** Makes a message that it refuses INVALID, and gives the handler its result. It must be synchronous, and accept its own result unchanged. */
  schema?: StandardSchema | undefined;
}

/** The options of Kind.command. */
export interface CommandOptions extends QueryOptions {
  /** Refuses the command from clients. Timers, jobs and the named or routed sources can send it. */
  private?: boolean | undefined;
  /** The names of sources that may send a private command without a declared route. */
  sources?: readonly string[] | undefined;
  /** The results of Source.route that lead to this command. */
  routes?: readonly ReturnType<Source["route"]>[] | undefined;
  /** Turns off deduplication, for a command that is harmless to repeat. */
  atLeastOnce?: boolean | undefined;
  /** The earlier full names of the command, oldest first. They share its idempotency keys. */
  formerNames?: readonly string[] | undefined;
  /** Allows a reply of the state's type that is not the state, although the handler has left the state unchanged. */
  returnsView?: boolean | undefined;
  /** Makes the command private, and names the kinds whose entities may request it. */
  requestedBy?: readonly string[] | undefined;
}

/** The options of a saga. Most are those of a command. */
export interface SagaOptions extends Omit<CommandOptions, "atLeastOnce"> {
  /** The saga is undone unless it has finished or become irreversible within this time. */
  deadlineMs?: number | undefined;
}

/** The options of a saga's step or undo. */
export interface StepOptions {
  /** Its earlier names, oldest first, so that running sagas still find it. */
  formerNames?: readonly string[] | undefined;
}

/** When a schedule fires. Set either cron or everyMs. */
export interface ScheduleOptions {
  /** Repeats at the times of a cron expression, such as "0 9 * * MON". */
  cron?: string | undefined;
  /** The IANA time zone of the calendar. The default is UTC. */
  zone?: string | undefined;
  /** Repeats at this interval. */
  everyMs?: number | undefined;
  /** Shifts the intervals, which are counted from 1970-01-01 UTC. */
  afterMs?: number | undefined;
  /** After missed occurrences, fires for the oldest ("once"), the latest ("skip"), or "all". */
  catchUp: "once" | "skip" | "all";
  /** The tenants in which it runs. The default is "default". */
  tenants?: readonly string[] | undefined;
}

/** A declared query. Clients send it with ask. */
export interface Query<Q extends object, R extends object, K = never> {
  readonly kind: string;
  readonly query: Message<Q, K>;
  readonly reply: Message<R>;
}

/**
 * The outcome of one request to a sink or an entity. It also has the request's id, the status, headers and body of the response,
 * and settled, which is true if an operator decided the outcome.
 */
export interface Answer<Q, R> extends Required<Omit<RawAnswer, "reply" | "declined" | "expired">> {
  request: Q;
  reply: R;
  /** Why the request had no effect, or undefined if the receiver accepted it. */
  declined?: string;
  /** True if the request was declined because its deadline passed before it had any effect. */
  expired?: boolean;
  /** The whole rejection, if an entity has declined the request. */
  rejection?: Rejection;
}

/** A request that may have had an effect: an entity has not completed its deferred reply, or a sink has given up. */
export interface UnknownAnswer<C> {
  request: C;
  /** REPLY_TIMEOUT, REPLY_ABANDONED or GIVEN_UP. */
  reason: string;
  /** An explanation for people. */
  message: string;
}

/** A command whose reply is deferred. Only its first completion counts. */
export interface Pending<C, R> {
  readonly command: C;
  /** Completes the command with a reply. */
  reply(reply: Given<R>): void;
  /** Completes the command with a rejection. It undoes nothing that the command has done. */
  reject(rejection: Reject): void;
}

type Handler<S, M, R = void> = (c: Context, state: S, message: M) => R;
type Entry = Record<string, unknown>;

const seconds = (ms?: number) => (ms === undefined ? undefined : `${(ms / 1000).toFixed(6)}s`);
const rejectionOf = (raw?: Partial<Rejection>): Rejection => ({ code: 0, reason: "", message: "", details: {}, ...raw });
const settingsText = (settings?: object) => (settings ? JSON.stringify(settings) : "");

/** Keeps a program without types from taking a missing property for a known outcome. */
function refuseUnknown(): never {
  throw new TypeError("an answer has no property unknown: move that branch into the onUnknown handler of the requester or the sink");
}

/** Gives an app's default settings to its sinks. */
export class SinkDefaults {
  private readonly entries: { name: string; settings: string }[] = [];

  constructor(private readonly defaults: object) {}

  /**
   * Fills in a declaration's settings. Of several for one sink, those with only the defaults yield to the others, because a
   * node accepts them only if their settings are equal or empty.
   */
  apply(entry: { name: string; settings: string }, settings?: object): void {
    entry.settings = settingsText({ ...this.defaults, ...settings });
    this.entries.push(entry);
    const same = this.entries.filter(({ name }) => name === entry.name), bare = same.filter((e) => e.settings === settingsText(this.defaults));
    if (bare.length < same.length) for (const e of bare) e.settings = "";
  }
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
  /** The limits of those that have one. */
  readonly limits: { sink: string; request: string; free: number }[] = [];
  /** The sinks whose settings name the connector "worker". */
  readonly workerSinks = new Set<string>();
  sinkDefaults?: SinkDefaults;
  /** The commands of the sagas. */
  readonly sagas: string[] = [];
  /** The validators of the commands, by the names of their messages. */
  private readonly validators = new Map<string, Validator<object>>();
  private readonly lists: Record<string, unknown[]> = {};

  constructor(readonly name: string, readonly state: Message<object>, private readonly options: KindOptions) {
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

  /** Registers a handler under its role and message. argument makes its last parameter from the payload, and reply encodes or records its result. */
  handle<S, M, R>(key: string, handler: Handler<S, M, R>, argument: (data: Uint8Array, c: Context) => M, reply?: Message<object> | typeof recordNext, options: CommandOptions = {}): void {
    const lazy = new TypeError(`the handler of the ${key} must be a plain function: call other systems through a sink`);
    if (/Async|Generator/.test(handler.constructor.name)) throw lazy;
    if (this.handlers.has(key)) {
      const advice = /^(command|event|query) /.test(key) ? "declare a second message for the other one" : "rename or remove one of them";
      throw new TypeError(`the kind ${this.name} already has a handler for the ${key}: ${advice}`);
    }
    this.handlers.set(key, (c, state, data) => {
      const value: unknown = handler(c, state as S, argument(data, c));
      if (value instanceof Promise) {
        value.catch(() => undefined); // an unhandled rejection would end the process
        throw lazy;
      }
      const { stored, result, step } = c.turn;
      if (value instanceof Next && !result.delete) checkReply(this.state, value.stateReply, state, stored);
      if (typeof reply === "function") return reply(c, value);
      if (!reply) checkReturned(this.state, value, state, stored);
      if (reply === this.state && step.handler === "command" && !options.returnsView && !result.delete && result.reply_later === undefined) {
        checkReply(this.state, value, state, stored);
      }
      return !reply || (value === undefined && c.turn.result.reply_later !== undefined) ? undefined : marshal(reply, returnedAs(reply, value));
    });
  }

  /** Returns the function that decodes and validates a command or query. */
  input<M extends object>(role: "command" | "query", message: Message<M>, schema: StandardSchema | undefined): (data: Uint8Array, c: Context) => M {
    const validator = new Validator(message, schema);
    if (role === "command") this.validators.set(message.name, validator);
    return validator.input;
  }

  /** Decodes a running command as its first handler got it. */
  accepted<M extends object>(message: Message<M>, data: Uint8Array): M {
    return this.validators.get(message.name)?.accepted(data) as M;
  }

  addCommand(message: Message<object>, reply: Message<object>, options: CommandOptions): Entry {
    const { sources, routes, atLeastOnce, formerNames, requestedBy } = options;
    const settings = { private: requestedBy?.length ? true : options.private, sources, routes, at_least_once: atLeastOnce, former_names: formerNames, requested_by: requestedBy };
    return this.add("commands", { message: this.use(message), reply: this.use(reply), ...settings });
  }

  onAnswer<S, Q extends object, R extends object>(from: string, request: Message<Q>, replyType: Message<R>, handler: Handler<S, Answer<Q, R>>): void {
    this.handle(`answer ${from} ${request.name}`, handler, (data, c) => {
      const { reply, declined, rejection, expired = false, settled = false, id = "", status = 0, headers = {}, body = EMPTY } = c.turn.step.answer ?? {};
      const ofEntity = rejection && { rejection: rejectionOf(rejection) };
      const answer = { request: received(request, data), reply: received(replyType, reply?.data ?? EMPTY), declined, expired, settled, id, status, headers, body, ...ofEntity };
      return Object.defineProperty(answer, "unknown", { get: refuseUnknown }) as Answer<Q, R>;
    });
  }

  onUnknown<S, Q extends object>(from: string, request: Message<Q>, handler: Handler<S, UnknownAnswer<Q>>): void {
    this.handle(`unknown answer ${from} ${request.name}`, handler, (data, c) => {
      const { reason, message } = rejectionOf(c.turn.step.answer?.rejection);
      return { request: received(request, data), reason, message };
    });
  }

  manifest(): Entry {
    const unstarted = this.sagas.find((name) => !this.handlers.has(`command ${name}`));
    if (unstarted) throw new TypeError(`the saga ${unstarted} has no first step: declare one with saga.start()`);
    const { windowMs, purgeDeleted, expireIdleMs, schema } = this.options;
    const options = { window: seconds(windowMs), purge_deleted: purgeDeleted, expire_idle: seconds(expireIdleMs), schema };
    return { name: this.name, state: this.state.name, tables: Object.fromEntries(this.tables), ...options, ...this.lists };
  }
}

/** A type of entity whose state is S. Create it with App.kind. */
export class Kind<S extends object> {
  constructor(readonly name: string, readonly state: Message<S>, private readonly definition: Definition) {}

  /** Declares a command. The handler changes the state in place, and returns the reply. For Empty, it can return nothing. */
  command<C extends object, R extends object, K = never>(
    message: Message<C, K>, reply: Message<R>, handler: Handler<S, C, Returned<R> | undefined>, options: CommandOptions = {},
  ): Command<S, C, R, K> {
    const d = this.definition;
    d.handle(`command ${message.name}`, handler, d.input("command", message, options.schema), reply, options);
    return new Command(d, message, reply, d.addCommand(message, reply, options));
  }

  /** Declares a command that takes several steps. Saga.start declares the first. */
  saga<C extends object, R extends object, K = never>(message: Message<C, K>, reply: Message<R>, options: SagaOptions = {}): Saga<S, C, R, K> {
    return new Saga(this.definition, message, reply, options);
  }

  /** Declares that this kind sends a command to entities, and handles their answers. A saga needs no requester. */
  requester<C extends object, R extends object, K = never>(command: ForeignCommand<C, R, K>): Requester<S, C, R, K> {
    return new Requester(this.definition, command);
  }

  /** Declares an event that other entities emit to this kind. The handler changes the state in place. */
  event<E extends object>(message: Message<E>, handler: Handler<S, E>): void {
    this.definition.handle(`event ${message.name}`, handler, (data) => received(message, data));
    this.definition.add("events", this.definition.use(message));
  }

  /** Declares a query. The handler must change nothing. */
  query<Q extends object, R extends object, K = never>(
    query: Message<Q, K>, reply: Message<R>, handler: Handler<S, Q, Given<R>>, options: QueryOptions = {},
  ): Query<Q, R, K> & StepQuery<Q, R, K> {
    const d = this.definition;
    d.handle(`query ${query.name}`, handler, d.input("query", query, options.schema), reply);
    d.add("queries", { message: d.use(query), reply: d.use(reply) });
    return { kind: this.name, query, reply, ...stepQuery<Q, R, K>(this.name, query) };
  }

  /** Declares a table, for data that is too large for the state. Its name is stored, so never change it. */
  table<V extends object>(name: string, value: Message<V>): Table<V> {
    if (this.definition.tables.has(name)) throw new TypeError(`the kind ${this.name} already has a table ${name}`);
    this.definition.tables.set(name, this.definition.use(value));
    return new Table(name, value);
  }

  /** Declares a journal. forMs limits the age of its entries, and last their number. */
  journal<E extends object>(name: string, event: Message<E>, retain: { forMs?: number | undefined; last?: number | undefined } = {}): Journal<E> {
    this.definition.add("journals", { name, message: this.definition.use(event), retain_for: seconds(retain.forMs), retain_last: retain.last });
    this.definition.journals.set(name, event.name);
    return new Journal(name, event);
  }

  /** Lets clients find entities by a field of the state. */
  index(name: string, field = name): void {
    this.definition.add("indexes", { name, field });
  }

  /** Gives one entity a repeating timer that exists without any command having been sent. */
  schedule<C extends object>(id: string, name: string, type: Message<C>, command: Given<C>, options: ScheduleOptions): void {
    const { cron, zone, everyMs, afterMs, catchUp, tenants } = options;
    checkCalendar(cron, zone);
    checkCatchUp(catchUp);
    const data = marshal(type, command).toBase64();
    const times = { cron, zone, every: seconds(everyMs), after: seconds(afterMs), catch_up: catchUp.toUpperCase() };
    this.definition.add("schedules", { name, id, tenants, command: this.definition.use(type), data, ...times });
  }

  /** Declares an external system. settings is the part of its definition that all clusters share. */
  sink<Q extends object, R extends object>(
    name: string, request: Message<Q>, reply: Message<R>, settings?: object, options: { acceptUnknownEnums?: boolean | undefined } = {},
  ): Sink<S, Q, R> {
    checkSinkSettings(name, settings ?? {});
    const d = this.definition;
    const entry = { name, settings: settingsText(settings), request: d.use(request), reply: d.use(reply), accept_unknown_enums: options.acceptUnknownEnums || undefined };
    d.sinkDefaults?.apply(entry, settings);
    d.requests.add(`${name} ${request.name}`);
    if (settings && (settings as { worker?: object }).worker) d.workerSinks.add(name);
    return new Sink(d, name, request, reply, d.add("sinks", entry));
  }
}

/** A declared command. Clients send it with call. */
export class Command<S, C extends object, R extends object, K = never> {
  readonly kind: string;
  readonly private: boolean;

  constructor(protected readonly definition: Definition, readonly message: Message<C, K>, readonly reply: Message<R>, private readonly entry: Entry) {
    [this.kind, this.private] = [definition.name, entry.private === true];
  }

  /** Returns a request to the entity with the given id, for a saga's step or undo to return. */
  call(id: string, fields: Input<C, K>, options?: RequestOptions<R>): Request<R> {
    return requestTo(this.kind, id, this.message, fields, options);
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
        command: this.definition.accepted(this.message, command.data ?? EMPTY),
        reply: (reply) => complete({ reply: marshal(this.reply, reply) }),
        reject: ({ rejection }) => complete({ reject: rejection }),
      };
    });
  }
}

/**
 * A command that takes several steps. Declare it with Kind.saga. After a refusal, the deadline or a cancellation, Writ
 * waits for the answers to all open requests, undoes those that took effect, newest first, and then rejects the
 * command. Other messages are handled between the steps.
 */
export class Saga<S, C extends object, R extends object, K = never> extends Command<S, C, R, K> {
  private readonly steps: Entry[];

  constructor(definition: Definition, message: Message<C, K>, reply: Message<R>, private readonly options: SagaOptions) {
    const saga = { deadline: seconds(options.deadlineMs), steps: [] };
    super(definition, message, reply, Object.assign(definition.addCommand(message, reply, options), { saga }));
    this.steps = saga.steps;
    definition.sagas.push(message.name);
  }

  /** Declares the first step, which is the command's handler. If it throws, no saga begins. */
  start(handler: Handler<S, C, Next>): void {
    this.definition.handle(`command ${this.message.name}`, handler, this.definition.input("command", this.message, this.options.schema), recordNext);
  }

  /** Declares a step. If it throws Reject, its changes are dropped and the saga is undone. In a loop of steps, annotate one result as Next. */
  step<M extends object>(name: string, input: Message<M>, handler: Handler<S, M, Next>, options?: StepOptions): Step<M> {
    this.definition.handle(this.key(name), handler, (_, c) => inputsOf(c, [input])[0] as M, recordNext);
    const signal = (c: Context, message: Given<M>, label = "") => this.signal(c, label, { step: name, message: pack(input, message) });
    return { ...this.declare(name, "STEP", [input], options), signal };
  }

  /** Declares a step that gets the replies of gather. If their messages differ, list them all. */
  join<T extends Message<object>>(name: string, input: T | readonly T[], handler: Handler<S, Infer<T>[], Next>, options?: StepOptions): Join<Infer<T>> {
    const types = ([] as T[]).concat(input);
    this.definition.handle(this.key(name), handler, (_, c) => inputsOf(c, types) as Infer<T>[], recordNext);
    return this.declare(name, "JOIN", types, options);
  }

  /** Declares a step for Next.otherwise. It gets the first refusal, and Context.source says whose it is. */
  recovery(name: string, handler: Handler<S, Rejection, Next>, options?: StepOptions): Recovery {
    this.definition.handle(this.key(name), handler, (_, c) => rejectionOf(c.turn.step.saga?.refusal), recordNext);
    return this.declare(name, "RECOVERY", [], options);
  }

  /** Declares an undo that needs the reply to its request. It returns undefined if there is nothing to undo. */
  undo<M extends object>(name: string, input: Message<M>, handler: Handler<S, M, AnyRequest | undefined>, options?: StepOptions): Undo<M> {
    this.definition.handle(this.key(name), handler, (_, c) => inputsOf(c, [input])[0] as M, recordUndo);
    return this.declare(name, "UNDO", [input], options);
  }

  /** Declares the handler that corrects the entity's own state when everything is undone. It gets the reason. */
  onUndone(handler: Handler<S, Rejection>): void {
    this.definition.handle(this.key("undone"), handler, (_, c) => rejectionOf(c.turn.step.saga?.refusal));
    this.declare("undone", "UNDONE", []);
  }

  /** Declares the handler that runs last if some of the saga's effects may remain. Its reason is UNDO_SKIPPED, in which case it follows onUndone, or SAGA_ABANDONED. */
  onAbandoned(handler: Handler<S, Rejection>): void {
    this.definition.handle(this.key("abandoned"), handler, (_, c) => rejectionOf(c.turn.step.saga?.refusal));
    this.declare("abandoned", "ABANDONED", []);
  }

  /**
   * Returns the outcomes of the requests that have led to a recovery step, in their order. Give the messages of their
   * replies. Without any, no reply is decoded. The list is empty after a wait, and in the saga's other handlers.
   */
  results<T extends Message<object>[]>(c: Context, ...replies: T): RequestResult<Infer<T[number]>>[] {
    if (c.turn.step.message.type !== this.message.name) throw new TypeError(`only the handlers of the saga ${this.message.name} can ask for its results`);
    const decode = ({ type, data = EMPTY }: Packed) => {
      const declared = replies.find(({ name }) => !type || name.split(".").pop() === type.split(".").pop());
      if (!declared) throw new TypeError(`a request has the reply ${type}: pass that message to results`);
      return received(declared, data) as Infer<T[number]>;
    };
    return (c.turn.step.saga?.results ?? []).map(({ reply, refusal, body = EMPTY }) =>
      ({ reply: reply && replies.length > 0 ? decode(reply) : undefined, refusal: refusal && rejectionOf(refusal), body }) as RequestResult<Infer<T[number]>>);
  }

  /** Ends the saga with its reply. Nothing is undone afterwards, unless its parent has used ownUndos. */
  finish(reply: Returned<R>): Next {
    return this.replyNow(returnedAs(this.reply, reply), new Next({ action: "finish" }));
  }

  /** Answers the caller now, and continues. Use it in a saga that takes longer than its caller can wait. */
  replyNow(reply: Given<R>, next: Next): Next {
    const handlers = [...next.handlers, { saga: this.message.name, name: "the reply", role: "" }];
    const isState = this.reply.name === this.definition.state.name && !this.options.returnsView;
    return new Next({ ...next.raw, reply: marshal(this.reply, reply) }, handlers, isState ? reply : undefined);
  }

  /** Returns the command that began the saga. Only the saga's own handlers can call it. */
  command(c: Context): C {
    const { type, data = EMPTY } = c.turn.step.message;
    if (type !== this.message.name) throw new TypeError(`only the handlers of the saga ${this.message.name} can ask for its command`);
    return this.definition.accepted(this.message, data);
  }

  /**
   * Reports whether the entity has such a saga that has begun, and is neither finished nor being undone. If so, cancel
   * and signal do not reject the command with SAGA_NOT_RUNNING. The result does not reflect the calling handler's own
   * signals. A query cannot call it.
   */
  running(c: Context, label = ""): boolean {
    return c.turn.isRunning(this.message.name, text("the label", label));
  }

  /**
   * Undoes the entity's open saga, from an ordinary handler. If there is none to undo, the command being handled is
   * rejected with SAGA_NOT_RUNNING or SAGA_IRREVERSIBLE. The saga still completes if an irreversible request is under
   * way and takes effect.
   */
  cancel(c: Context, label = ""): void {
    this.signal(c, label, {});
  }

  private signal({ turn }: Context, label: string, to: { step?: string; message?: Packed }): void {
    (turn.result.signals ??= []).push({ saga: this.message.name, label: text("the label", label), ...to });
  }

  private key(name: string): string {
    return `saga ${this.message.name} ${name}`;
  }

  private declare<Role extends string>(name: string, role: Role, inputs: Message<object>[], options?: StepOptions): NamedHandler<Role> {
    const names = inputs.map((input) => this.definition.use(input));
    this.steps.push({ name, role, input: names.length === 1 ? names[0] : "", former_names: options?.formerNames });
    return { saga: this.message.name, name, role };
  }
}

function inputsOf({ turn }: Context, types: readonly Message<object>[]): object[] {
  return (turn.step.saga?.inputs ?? []).map(({ type, data = EMPTY }) => {
    const declared = types.find(({ name }) => name === type);
    if (!declared) throw new TypeError(`the step ${turn.step.saga?.step} got a ${type}: add that message to its inputs`);
    return received(declared, data);
  });
}

/** Sends the command C to other entities, outside a saga. Declare it with Kind.requester. */
export class Requester<S, C extends object, R extends object, K = never> {
  constructor(private readonly definition: Definition, private readonly to: ForeignCommand<C, R, K>) {}

  /** Sends the command to an entity, which runs its ordinary handler once, unless the deadline has passed. */
  emit(c: Context, id: string, command: Input<C, K>, options?: EmitOptions): void {
    const { kind, message } = this.to;
    if (c.kind !== this.definition.name || !this.definition.handlers.has(`answer ${kind} ${message.name}`)) {
      throw new TypeError(`the kind ${c.kind} has no handler for the answer of ${kind} ${message.name}: use onAnswer`);
    }
    c.emit(kind, id, message, command, options);
  }

  /** Declares the handler that gets one answer for each request. Context.source is the entity that answers. */
  onAnswer(handler: Handler<S, Answer<C, R>>): void {
    const d = this.definition, { kind, message, reply } = this.to;
    d.onAnswer(kind, message, reply, handler);
    const unknown = { toJSON: () => (d.handlers.has(`unknown answer ${kind} ${message.name}`) ? "HANDLE" : "PARK") }; // onUnknown may come later
    d.add("requests", { kind, command: d.use(message), reply: d.use(reply), unknown });
  }

  /** Declares the handler that gets a request whose outcome is unknown, in place of an answer. Without it, such a request parks. */
  onUnknown(handler: Handler<S, UnknownAnswer<C>>): void {
    this.definition.onUnknown(this.to.kind, this.to.message, handler);
  }
}

/** An external system to which a kind sends requests Q, and which replies with R. */
export class Sink<S, Q extends object, R extends object> {
  /** Only the library uses this. */
  get acceptsUnknownEnums(): boolean {
    return this.entry.accept_unknown_enums === true;
  }

  constructor(
    private readonly definition: Definition, readonly name: string, readonly request: Message<Q>, readonly reply: Message<R>, private readonly entry: Entry,
  ) {}

  /** Returns a request for a saga's step or undo to return. The id is as in emit. */
  call(id: string, request: Given<Q>, options?: RequestOptions<R>): Request<R> {
    return requestTo(this.name, id, this.request, request, options);
  }

  /** Sends a request. Requests with the same id are sent in order. */
  emit(c: Context, id: string, request: Given<Q>, keyOrOptions?: string | EmitOptions): void {
    c.emit(this.name, id, this.request, request, keyOrOptions);
  }

  /**
   * Declares the function that handles the requests. It may be async, and may do I/O. It returns the reply, or throws
   * Reject or NotYet. Any other error leaves the outcome unknown. With { limit: 2 }, each worker process runs at most two
   * calls at once, and the others wait in Writ.
   */
  function(body: SinkFunction<Q, R, NumberedCall>, options: { limit?: number | undefined } = {}): void {
    const { limit } = options;
    if (limit !== undefined && !(Number.isSafeInteger(limit) && limit > 0)) {
      throw new RangeError(`the sink ${this.name} has the limit ${String(limit)} (a ${typeof limit}): give a positive integer, or leave it out`);
    }
    const key = `${this.name} ${this.request.name}`;
    if (this.definition.functions.has(key)) throw new TypeError(`the sink ${this.name} already has a function for ${this.request.name}`);
    this.definition.functions.set(key, runnerOf(this.request, this.reply, body));
    if (limit) this.definition.limits.push({ sink: this.name, request: this.request.name, free: limit });
  }

  /** Declares the handler that gets one answer for each request. Without it, a declined request parks. */
  onAnswer(handler: Handler<S, Answer<Q, R>>): void {
    this.definition.onAnswer(this.name, this.request, this.reply, handler);
    this.entry.answered = true;
  }

  /**
   * Declares the handler that runs in place of onAnswer's if the sink gives up a call that is in doubt. With the setting
   * give_up_after, a kind that has onAnswer needs this handler too.
   */
  onUnknown(handler: Handler<S, UnknownAnswer<Q>>): void {
    this.definition.onUnknown(this.name, this.request, handler);
    this.entry.handles_unknown = true;
  }
}
