import { Call, storedError } from "./call.js";
import { Cluster, printable } from "./cluster.js";
import { MAX_SILENCE_MS, events } from "./events.js";
import { Json, JsonObject, decode, encode, isObject, parseObject } from "./json.js";
import type { Command, Kind, Query } from "./kind.js";
import type * as T from "./types.js";

/**
 * A client for one cluster. The type parameter of a method declares the JSON of the reply or state; it is
 * not checked at run time.
 */
export class Client {
  private readonly cluster: Cluster;

  constructor(options: T.ClientOptions) {
    this.cluster = new Cluster(options);
  }

  /**
   * Sends a command, and retries it on all nodes until its outcome is known or the timeout ends. It throws
   * RejectedError, NotExecutedError or OutcomeUnknownError.
   */
  async submit<R = Json>(kind: string, id: string, command: string, fields: object = {}, options: T.SubmitOptions = {}): Promise<T.Outcome<R>> {
    const { key = newKey(), issuedAt = new Date(), ifVersion } = options;
    const path = pathOf([kind, id, command]) + search({ issued_at: issuedAt.toISOString(), if_version: ifVersion });
    const call = new Call(this.cluster, { method: "POST", path, headers: keyHeader(key), body: encode(fields), key, issuedAt }, options);
    const body = await call.run("executed");
    return outcomeOf<R>(body, key, call.attempts);
  }

  /** Is like submit for a command that an App declares, and returns its typed reply. */
  async call<S, C extends object, R extends object>(command: Command<S, C, R>, id: string, fields: Partial<C>, options: T.SubmitOptions = {}): Promise<R> {
    return decode(command.reply, (await this.submit(command.kind, id, command.message.name, fields, options)).reply);
  }

  /** Runs a query that an App declares, and returns its typed reply. */
  async ask<Q extends object, R extends object>(query: Query<Q, R>, id: string, fields: Partial<Q>, options: T.ReadOptions = {}): Promise<R> {
    return decode(query.reply, (await this.query(query.kind, id, query.query.name, fields, options)).value);
  }

  /** Returns the typed state of an entity whose kind an App declares. */
  async get<S extends object>(kind: Kind<S>, id: string, options: T.ReadOptions = {}): Promise<S> {
    return decode(kind.state, (await this.read(kind.name, id, options)).value);
  }

  /** Looks up what happened to a key, without sending its command. */
  outcome<R = Json>(kind: string, id: string, command: string, key: string, options: T.KeyOptions = {}): Promise<T.KeyOutcome<R>> {
    return this.lookUp("GET", [kind, id, command, "outcome"], key, options);
  }

  /** Prevents a key from being executed. If it already was, the result has its outcome. */
  cancel<R = Json>(kind: string, id: string, command: string, key: string, options: T.KeyOptions = {}): Promise<T.KeyOutcome<R>> {
    return this.lookUp("POST", [kind, id, command, "cancel"], key, options);
  }

  /** Returns an entity's state. */
  async read<S = Json>(kind: string, id: string, options: T.ReadOptions = {}): Promise<T.Reply<S>> {
    const path = pathOf([kind, id]) + search({ min_version: options.minVersion, stale: options.stale });
    const body = await new Call(this.cluster, { method: "GET", path }, options).run("version");
    return { value: body.state as S, version: Number(body.version) };
  }

  /** Runs a query. */
  async query<R = Json>(kind: string, id: string, query: string, fields: object = {}, options: T.ReadOptions = {}): Promise<T.Reply<R>> {
    const path = pathOf([kind, id, query, "query"]) + search({ min_version: options.minVersion, stale: options.stale });
    const body = await new Call(this.cluster, { method: "POST", path, body: encode(fields) }, options).run("version");
    return { value: body.reply as R, version: Number(body.version) };
  }

  /** Counts the selected entities. */
  async count(kind: string, options: T.Selection = {}): Promise<number> {
    const path = `${pathOf([kind])}:count${search(selection(options))}`;
    return Number((await new Call(this.cluster, { method: "GET", path }, options).run("count")).count);
  }

  /** Yields the selected entities, and fetches them page by page. */
  async *list<S = Json>(kind: string, options: T.ListOptions = {}): AsyncGenerator<T.Entity<S>, void, undefined> {
    const { states = true, pageSize = 1000 } = options;
    let token: string | undefined;
    do {
      const path = pathOf([kind]) + search({ ...selection(options), states, page_size: pageSize, page_token: token });
      const page = await new Call(this.cluster, { method: "GET", path }, options).run("entities");
      yield* entitiesOf<S>(page);
      token = page.next_page_token?.toString();
    } while (token);
  }

  /**
   * Yields the changes to a kind or to one entity, and reconnects where it stopped. An idle stream yields
   * empty batches. It ends when options.signal fires.
   */
  async *watch<S = Json>(kind: string, options: T.WatchOptions = {}): AsyncGenerator<T.Changes<S>, void> {
    const callFrom = (cursor?: string) => {
      const path = `${pathOf([kind])}:watch${search({ id: options.id, cursor, existing: options.existing && !cursor })}`;
      return new Call(this.cluster, { method: "GET", path }, options);
    };
    for (let call = callFrom(options.cursor); !options.signal?.aborted; ) {
      const attempt = call.begin();
      let status = 0;
      let problem: JsonObject | undefined;
      try {
        const response = await attempt.within(MAX_SILENCE_MS, call.send(attempt));
        status = response.status;
        if (status !== 200 || !response.body) {
          problem = parseObject(await attempt.within(MAX_SILENCE_MS, response.text()));
        } else {
          for await (const data of events(response.body, attempt)) {
            const batch = parseObject(data);
            if (typeof batch?.cursor !== "string") {
              problem = { ...batch, executed: "no" }; // the error that ends the stream
              break;
            }
            call.succeeded();
            yield { entities: entitiesOf<S>(batch), cursor: batch.cursor, caughtUp: batch.caught_up === true };
            call = callFrom(batch.cursor);
          }
        }
      } catch (error) {
        if (!options.signal?.aborted) await call.failed(error);
        continue;
      } finally {
        attempt.end();
      }
      await call.refused(status, problem);
    }
  }

  private async lookUp<R>(method: "GET" | "POST", segments: string[], key: string, options: T.KeyOptions): Promise<T.KeyOutcome<R>> {
    const path = pathOf(segments) + search({ issued_at: options.issuedAt?.toISOString() });
    const call = new Call(this.cluster, { method, path, headers: keyHeader(key) }, options);
    const body = await call.run("state");
    const state = String(body.state);
    if (body.executed === "yes") return { state, executed: "yes", outcome: outcomeOf<R>(body, key, call.attempts) };
    const error = body.rejected ? Object.assign(storedError(body), { key }) : undefined;
    return { state, executed: body.executed === "no" ? "no" : "unknown", error };
  }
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
  return { "Idempotency-Key": JSON.stringify(printable("the idempotency key", key)) };
}

// Node.js 18 has no global crypto. Keys must be unique, but need not be secret.
function newKey(): string {
  const words = new Uint32Array(4);
  const random = globalThis.crypto?.getRandomValues(words) ?? words.map(() => Math.random() * 2 ** 32);
  return Array.from(random, (word) => word.toString(16).padStart(8, "0")).join("");
}

function outcomeOf<R>(body: JsonObject, key: string, attempts: number): T.Outcome<R> {
  const acceptedAt = typeof body.accepted_at === "string" ? new Date(body.accepted_at) : undefined;
  return { reply: body.reply as R, replayed: body.replayed === true, version: Number(body.version ?? 0), acceptedAt, key, attempts };
}

function entitiesOf<S>({ entities }: JsonObject): T.Entity<S>[] {
  return (Array.isArray(entities) ? entities : []).filter(isObject).map((e) => ({
    id: String(e.id),
    version: Number(e.version),
    state: e.state as S | undefined,
    deleted: e.deleted === true,
    indexValue: e.index_value?.toString(),
  }));
}
