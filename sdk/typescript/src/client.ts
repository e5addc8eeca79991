import { sendMany } from "./batch.js";
import { Call, type Request, storedError } from "./call.js";
import { Cluster, printable } from "./cluster.js";
import { marshalInput } from "./codec.js";
import type { Journal } from "./context.js";
import { WritError } from "./errors.js";
import { MAX_SILENCE_MS, events } from "./events.js";
import { type Json, type JsonObject, decode, encode, isObject, parseObject, withGetters } from "./json.js";
import { JsonError } from "./jsontext.js";
import type { Command, Query } from "./kind.js";
import type { Given, Input, Message } from "./schema.js";
import type * as T from "./types.js";

/** What a client needs of a kind. A program without the handlers can write this as an object. */
export interface KindRef<S extends object> {
  readonly name: string;
  readonly state: Message<S>;
}

/** What a client needs of a command. A program without the handlers can write this as an object. */
export interface CommandRef<C extends object, R extends object, K = never> {
  readonly kind: string;
  readonly message: Message<C, K>;
  readonly reply: Message<R>;
}

/**
 * A client for one cluster. The type parameter of a method declares the JSON of the reply or state; it is
 * not checked at run time.
 */
export class Client {
  /** Only the library uses this. */
  readonly cluster: Cluster;

  constructor(options: T.ClientOptions = {}) {
    this.cluster = new Cluster(options);
  }

  /**
   * Sends a command, and retries it on all nodes until its outcome is known or the timeout ends. It throws
   * RejectedError, NotExecutedError or OutcomeUnknownError.
   */
  async submit<R = Json>(kind: string, id: string, command: string, fields: object = {}, options: T.SubmitOptions = {}): Promise<T.Outcome<R>> {
    return this.send([kind, id, command], { body: encode(fields) }, options, (reply) => reply as R);
  }

  /** Is like submit for a command that an App declares, and returns its typed reply. */
  async call<S, C extends object, R extends object, K = never>(
    command: Command<S, C, R, K> | CommandRef<C, R, K>, id: string, fields: Input<C, K>, options: T.SubmitOptions = {},
  ): Promise<R> {
    return (await this.execute<C, R, K>(command, id, fields, options)).reply;
  }

  /** Is like call, and returns the whole outcome with the entity's version. */
  async execute<C extends object, R extends object, K = never>(
    command: CommandRef<C, R, K>, id: string, fields: Input<C, K>, options: T.SubmitOptions = {},
  ): Promise<T.Outcome<R>> {
    return this.send([command.kind, id, command.message.name], typedBody(command.message, fields), options, (reply) => decode(command.reply, reply));
  }

  /**
   * Sends many commands of one type in few requests, and returns their replies in the order of the input. The commands
   * run in no order, even for one entity, and each succeeds or fails by itself. If any has failed, it throws BatchError,
   * which has all results.
   *
   * It reads and checks the whole input first, up to a million commands. It then sends up to 1,000 at a time, and retries
   * those that need it until the timeout, which begins anew for each such part. If a whole part gets no outcome, the
   * rest is not sent.
   */
  async callMany<S, C extends object, R extends object, K = never>(
    command: Command<S, C, R, K> | CommandRef<C, R, K>, items: Iterable<T.BatchItem<Input<C, K>>>, options: T.CallOptions = {},
  ): Promise<R[]> {
    const { kind, message, reply }: CommandRef<C, R, K> = command;
    const encoded = ({ id, fields, key = newKey(), issuedAt, ifVersion }: T.BatchItem<Input<C, K>>) => {
      pathOf([kind, id, message.name]); // it checks the names, so that the other methods can reach the same entity
      if (!isObject(fields)) throw new TypeError("the command's fields are missing: write the item as { id, fields, key }");
      return { kind, id, name: message.name, key: checkedKey(key), body: typedBody(message, fields).body, issuedAt, ifVersion };
    };
    return sendMany(this.cluster, items, encoded, (json) => decode(reply, json), options);
  }

  /** Runs a query that an App declares, and returns its typed reply. */
  async ask<Q extends object, R extends object, K = never>(query: Query<Q, R, K>, id: string, fields: Input<Q, K>, options: T.ReadOptions = {}): Promise<R> {
    const request = { method: "POST" as const, ...typedBody(query.query, fields) };
    return (await this.fetchValue([query.kind, id, query.query.name, "query"], request, options, ({ reply }) => decode(query.reply, reply))).value;
  }

  /** Returns the typed state of an entity whose kind an App declares. */
  async get<S extends object>(kind: KindRef<S>, id: string, options: T.ReadOptions = {}): Promise<S> {
    return (await this.read(kind, id, options)).value;
  }

  /** Is like get, but returns undefined if the entity does not exist. See Reply.exists. */
  async find<S extends object>(kind: KindRef<S>, id: string, options: T.ReadOptions = {}): Promise<S | undefined> {
    const { value, exists } = await this.read(kind, id, options);
    return exists ? value : undefined;
  }

  /** Yields the events in an entity's journal, oldest first. */
  async *journal<E extends object>(
    kind: { readonly name: string }, id: string, journal: Pick<Journal<E>, "name" | "event">, options: T.CallOptions = {},
  ): AsyncGenerator<E, void, undefined> {
    for await (const { event } of this.journalEntries(kind, id, journal, options)) yield event;
  }

  /**
   * Yields a journal's entries up to the last one, and continues on another node after a failure. It never skips an
   * entry, but throws an error with the reason EXPIRED if the next one has been removed.
   */
  async *journalEntries<E extends object>(
    kind: { readonly name: string }, id: string, journal: Pick<Journal<E>, "name" | "event">, options: T.JournalOptions = {},
  ): AsyncGenerator<T.JournalEntry<E>, void, undefined> {
    for (let { cursor } = options; ; ) {
      const page: T.JournalPage<E> = await this.journalPage(kind, id, journal, { ...options, cursor });
      if (page.entries.length === 0) return;
      yield* page.entries;
      cursor = page.cursor;
    }
  }

  /** Fetches one page of journalEntries. */
  async journalPage<E extends object>(
    kind: { readonly name: string }, id: string, journal: Pick<Journal<E>, "name" | "event">, options: T.JournalOptions = {},
  ): Promise<T.JournalPage<E>> {
    const { cursor, fromSequence, pageSize } = options;
    const query = search({ id, journal: journal.name, cursor, from_sequence: cursor ? undefined : fromSequence, page_size: pageSize });
    const call: Call = new Call(this.cluster, { method: "GET", path: `${pathOf([kind.name])}:journal${query}`, typed: true }, options);
    const page = await call.run("entries"), last = Number(page.last_sequence);
    const entries = call.decode(() => (Array.isArray(page.entries) ? page.entries : []).filter(isObject).map((entry) => ({
      event: decode(journal.event, entry.event), sequence: Number(entry.sequence), time: new Date(String(entry.time)),
      version: Number(entry.version), cursor: String(entry.cursor),
    })));
    const more = (entries.at(-1)?.sequence ?? last) < last;
    return { entries, cursor: String(page.cursor), first: Number(page.first_sequence), last, more };
  }

  /** Looks up what happened to a key, without sending its command. */
  outcome<R = Json>(kind: string, id: string, command: string, key: string, options: T.KeyOptions = {}): Promise<T.KeyOutcome<R>> {
    return this.lookUp("GET", [kind, id, command, "outcome"], key, options);
  }

  /** Prevents a key from being executed. If it already was, the result has its outcome. */
  cancel<R = Json>(kind: string, id: string, command: string, key: string, options: T.KeyOptions = {}): Promise<T.KeyOutcome<R>> {
    return this.lookUp("POST", [kind, id, command, "cancel"], key, options);
  }

  /** Returns an entity's state and version. For a declared kind, the state is typed. */
  read<S extends object>(kind: KindRef<S>, id: string, options?: T.ReadOptions): Promise<T.Reply<S>>;
  read<S = Json>(kind: string, id: string, options?: T.ReadOptions): Promise<T.Reply<S>>;
  async read(kind: AnyKind, id: string, options: T.ReadOptions = {}): Promise<T.Reply<unknown>> {
    const { name, typed, convert } = readerOf(kind);
    return this.fetchValue([name, id], { method: "GET", typed }, options, ({ state }) => convert(state));
  }

  /** Runs a query. */
  async query<R = Json>(kind: string, id: string, query: string, fields: object = {}, options: T.ReadOptions = {}): Promise<T.Reply<R>> {
    return this.fetchValue([kind, id, query, "query"], { method: "POST", body: encode(fields) }, options, ({ reply }) => reply as R);
  }

  /** Counts the selected entities. */
  async count(kind: string | KindRef<object>, options: T.Selection = {}): Promise<number> {
    const path = `${pathOf([readerOf(kind).name])}:count${search(selection(options))}`;
    return Number((await new Call(this.cluster, { method: "GET", path }, options).run("count")).count);
  }

  /** Yields the selected entities, and fetches them page by page. For a declared kind, the states are typed. */
  list<S extends object>(kind: KindRef<S>, options?: T.ListOptions): AsyncGenerator<T.Entity<S>, void, undefined>;
  list<S = Json>(kind: string, options?: T.ListOptions): AsyncGenerator<T.Entity<S>, void, undefined>;
  async *list(kind: AnyKind, options: T.ListOptions = {}): AsyncGenerator<T.Entity<unknown>, void, undefined> {
    const { states = true, pageSize = 1000 } = options, { name, typed, convert } = readerOf(kind);
    let token: string | undefined;
    do {
      const path = pathOf([name]) + search({ ...selection(options), states, page_size: pageSize, page_token: token });
      const call: Call = new Call(this.cluster, { method: "GET", path, typed }, options), page = await call.run("entities");
      yield* call.decode(() => entitiesOf(name, page, convert));
      token = page.next_page_token?.toString();
    } while (token);
  }

  /**
   * Yields the changes to a kind or to one entity, and reconnects where it stopped. An idle stream yields
   * empty batches. It ends when options.signal fires, and throws if no node answers within the timeout.
   */
  watch<S extends object>(kind: KindRef<S>, options?: T.WatchOptions): AsyncGenerator<T.Changes<S>, void>;
  watch<S = Json>(kind: string, options?: T.WatchOptions): AsyncGenerator<T.Changes<S>, void>;
  async *watch(kind: AnyKind, options: T.WatchOptions = {}): AsyncGenerator<T.Changes<unknown>, void> {
    const { name, typed, convert } = readerOf(kind);
    const callFrom = (cursor?: string) => {
      const path = `${pathOf([name])}:watch${search({ id: options.id, cursor, existing: options.existing && !cursor })}`;
      return new Call(this.cluster, { method: "GET", path, typed }, options);
    };
    for (let call = callFrom(options.cursor); !options.signal?.aborted; ) {
      if (this.cluster.tokens.due) await call.awaitToken();
      if (options.signal?.aborted) return;
      const attempt = call.begin(), { token } = call;
      let status = 0, batches = 0, outdated = false;
      let problem: JsonObject | undefined;
      try {
        const response = await attempt.within(MAX_SILENCE_MS, call.send(attempt));
        status = response.status;
        if (status !== 200) {
          problem = parseObject(await attempt.within(MAX_SILENCE_MS, response.text()));
        } else {
          for await (const data of events(response, attempt)) {
            const batch = parseObject(data);
            if (typeof batch?.cursor !== "string") {
              problem = { ...batch, executed: "no" }; // the error that ends the stream
              break;
            }
            call.succeeded();
            yield { entities: call.decode(() => entitiesOf(name, batch, convert)), cursor: batch.cursor, caughtUp: batch.caught_up === true };
            call = Object.assign(callFrom(batch.cursor), { token });
            // A new token waits for more than the first, empty batch, so that frequent renewals cannot starve a slow caller.
            outdated = ++batches > 1 && this.cluster.tokens.latest() !== token;
            if (outdated) break;
          }
        }
      } catch (error) {
        if (error instanceof WritError) throw error;
        if (!options.signal?.aborted) await call.failed(error);
        continue;
      } finally {
        attempt.end();
      }
      if (!outdated) await call.refused(status, problem);
    }
  }

  private async send<R>(
    segments: string[], content: Pick<Request, "body" | "typed">, options: T.SubmitOptions, convert: (reply: Json | undefined) => R,
  ): Promise<T.Outcome<R>> {
    const { key = newKey(), issuedAt = this.cluster.virtualTime?.() ?? new Date(), ifVersion } = options;
    const path = pathOf(segments) + search({ issued_at: issuedAt.toISOString(), if_version: ifVersion });
    const call = new Call(this.cluster, { method: "POST", path, headers: keyHeader(key), key, issuedAt, ...about(segments, key), ...content }, options);
    const body = await call.run("executed");
    return { ...outcomeOf(body, key, call.attempts), reply: call.decode(() => convert(body.reply)) };
  }

  private async fetchValue<V>(segments: string[], request: Omit<Request, "path">, options: T.ReadOptions, convert: (body: JsonObject) => V): Promise<T.Reply<V>> {
    const path = pathOf(segments) + search({ min_version: options.minVersion, stale: options.stale });
    const { subject, entity } = about(segments, ""), waits = Boolean(options.minVersion);
    const call = new Call(this.cluster, { ...request, path, subject, entity: options.stale ? undefined : entity, waits }, options), body = await call.run("version");
    const reply = { value: call.decode(() => convert(body)), version: Number(body.version), exists: body.exists === true };
    return typeof body.exists === "boolean" ? reply : Object.defineProperty(reply, "exists", { get: existenceUnknown, enumerable: false });
  }

  private async lookUp<R>(method: "GET" | "POST", segments: string[], key: string, options: T.KeyOptions): Promise<T.KeyOutcome<R>> {
    const path = pathOf(segments) + search({ issued_at: options.issuedAt?.toISOString() });
    const call = new Call(this.cluster, { method, path, headers: keyHeader(key), ...about(segments, key) }, options);
    const body = await call.run("state");
    const state = String(body.state);
    if (body.executed === "yes") return { state, executed: "yes", outcome: outcomeOf<R>(body, key, call.attempts) };
    const error = body.rejected ? Object.assign(storedError(body), { key }) : undefined;
    return { state, executed: body.executed === "no" ? "no" : "unknown", error } as T.KeyOutcome<R>;
  }
}

type AnyKind = string | KindRef<object>;
type Convert = (state: Json | undefined) => unknown;

function readerOf(kind: AnyKind): { name: string; typed?: Request["typed"]; convert: Convert } {
  if (!isObject(kind)) return { name: kind as string, convert: (state) => state };
  const { name, state: type } = kind as unknown as KindRef<object>;
  return { name, typed: true, convert: (state) => (state === undefined ? state : decode(type, state)) };
}

/** Typed calls carry protobuf, which matches fields by their numbers as workers do. */
function typedBody<M extends object>(type: Message<M>, fields: Given<M>): { body: string | Uint8Array; typed?: true } {
  try {
    return { typed: true, body: marshalInput(type, fields) };
  } catch (error) {
    if (error instanceof JsonError) throw error;
    // The node converts a value of another type, such as "5", or refuses it as INVALID.
    return { body: encode(withGetters(type, fields) as object) };
  }
}

function existenceUnknown(): never {
  throw new WritError({ reason: "NOT_EXECUTED", detail: "the node has not said whether the entity exists: upgrade all nodes to 0.14.0 or later" });
}

function about([kind = "", id = ""]: string[], key: string): Pick<Request, "subject" | "entity"> {
  return { subject: [`${kind}/${id}`, key], entity: [kind, id] };
}

function pathOf(segments: string[]): string {
  for (const segment of segments) {
    if (typeof segment !== "string" || segment === "") {
      throw new TypeError(`the kind, id and message name must be strings that are not empty: got ${JSON.stringify(segments)}`);
    }
    if (segment === "." || segment === "..") {
      throw new TypeError(`fetch would treat "${segment}" as a directory and call another path: use another id`);
    }
  }
  return `/v1/${segments.map(encodeURIComponent).join("/")}`;
}

type Parameters = Record<string, string | number | boolean | undefined>;

function search(parameters: Parameters): string {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== false);
  return given.length > 0 ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
}

function selection({ prefix, index, value, from, to, deleted, stale }: T.Selection): Parameters {
  return { prefix, index, value, from, to, deleted, stale };
}

// The quoted form keeps commas, spaces and words such as "null" unambiguous.
function keyHeader(key: string): Record<string, string> {
  return { "Idempotency-Key": JSON.stringify(checkedKey(key)) };
}

const checkedKey = (key: string) => printable("the idempotency key", key);

// A page without TLS has no crypto.randomUUID.
const newKey = () => crypto.getRandomValues(new Uint8Array(16)).toHex();

function outcomeOf<R>(body: JsonObject, key: string, attempts: number): T.Outcome<R> {
  const acceptedAt = typeof body.accepted_at === "string" ? new Date(body.accepted_at) : undefined;
  const replayed = body.replayed === true, notCompared = body.not_compared === true;
  return { reply: body.reply as R, replayed, notCompared, version: Number(body.version ?? 0), acceptedAt, key, attempts } as T.Outcome<R>;
}

function entitiesOf(kind: string, { entities }: JsonObject, convert: Convert): T.Entity<unknown>[] {
  const stateOf = ({ id, state }: JsonObject) => {
    try {
      return convert(state);
    } catch (error) {
      throw new TypeError(`the state of ${kind}/${String(id)} cannot be read: ${error instanceof Error ? error.message : String(error)}`);
    }
  };
  return (Array.isArray(entities) ? entities : []).filter(isObject).map((e) => ({
    id: String(e.id),
    version: Number(e.version),
    state: stateOf(e),
    deleted: e.deleted === true,
    indexValue: e.index_value?.toString(),
  }) as T.Entity<unknown>);
}
