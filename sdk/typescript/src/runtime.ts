/** Drives the real runtime, which the writ binary runs in virtual time. */
import type { App } from "./app.js";
import { isInFunction } from "./attempts.js";
import { Client } from "./client.js";
import { marshalFor, returnedAs, unmarshal } from "./codec.js";
import { type Journal, pack, packInput, refusalOf } from "./context.js";
import { NotExecutedError, OutcomeUnknownError, type Problem, RejectedError, WritError } from "./errors.js";
import { encode } from "./json.js";
import type { Command, Kind, Query, Sink, Source } from "./kind.js";
import { Link, encodeFrame, encodeResults } from "./link.js";
import { type Child, load, process } from "./node.js";
import { type Address, EMPTY, type Packed, type RawCall, type Result, type Task, micros } from "./protocol.js";
import type { Given, Input, Message, Returned } from "./schema.js";
import type { Selection } from "./types.js";

interface Frame {
  type?: string;
  tasks?: Task[];
  kind?: string;
  message?: Packed;
  ids?: string[];
  micros?: number;
  error?: Problem & { class: "rejected" | "not_executed" | "unknown" };
  call?: RawCall;
  pending?: boolean;
  version?: number;
  messages?: Packed[];
  status?: number;
  headers?: Record<string, string>;
  body?: Uint8Array;
  left?: number;
}

/** The options of Runtime.start. */
export interface RuntimeOptions {
  /** The time at which the clock starts. The default is 1 January 2000. */
  now?: Date | undefined;
  /** A seed above 0 injects crashes and delays. */
  seed?: number | undefined;
  /** The default is that of findBinary. */
  binary?: string | undefined;
  /**
   * Makes sinks behave as on a node. The app's sink functions run, so give them a fake of the external system. Each
   * call that succeeds is repeated with the same key, and must get the same reply. NotYet is retried, a request without
   * a function or a receiver waits, and call waits for a deferred reply for more than a minute.
   */
  sinkFunctions?: boolean | undefined;
}

/** The options of exploreFailures. */
export interface ExploreOptions {
  /** Runs before begin. Its requests do not fail, and the node does not crash during it. */
  setup?: ((runtime: Runtime) => Promise<unknown>) | undefined;
  /** Fails the test if no run has finished a saga that begin has started. Otherwise that causes a warning. */
  mustFinish?: boolean | undefined;
  /** Limits the failed requests in one run. The default is 3. With 1, a saga that retries needs far fewer runs. */
  maxFailures?: number | undefined;
  /** The time at which each run starts. The default is 1 January 2000. */
  now?: Date | undefined;
  /** The default is that of findBinary. */
  binary?: string | undefined;
}

/** The options of Runtime.webhook. */
export interface WebhookOptions {
  /** Give the same id again to repeat a delivery. */
  id?: string | undefined;
  /** Further HTTP headers. */
  headers?: Record<string, string> | undefined;
}

/** A command that is committed, and whose reply may still be pending. */
export interface Started<R> {
  /** Reports whether the reply is still pending. */
  pending(): Promise<boolean>;
  /** Lets time pass until the command has an outcome, and returns or throws it as Runtime.call does. */
  reply(): Promise<R>;
}

/** The URL of a runtime in its clients' messages. Nothing connects to it. */
const NODE = "http://runtime.invalid";
const PROGRESS_MS = 5000;
const USE_START = "\nIf a failure may cause this rejection, send the command with runtime.start instead of runtime.call.";

/** Returns the writ binary for tests: WRIT_BINARY, the one that is installed in the directory .writ, or the one on the PATH. */
export async function findBinary(): Promise<string> {
  if (process.env.WRIT_BINARY) return process.env.WRIT_BINARY;
  const { existsSync } = load("fs"), { resolve } = load("path");
  if (process.platform !== "win32") return [resolve(".writ/node_modules/writ/bin/writ")].find(existsSync) ?? "writ";
  // npm puts only scripts for shells on the PATH, which cannot be spawned. Their binary is in a neighboring directory.
  const places = [".writ", ...(process.env.PATH ?? "").split(";")].flatMap((directory) => [
    resolve(directory, "writ.exe"),
    resolve(directory, directory.endsWith(".bin") ? ".." : "node_modules", "writ/bin/writ.exe"),
  ]);
  return places.find(existsSync) ?? "writ";
}

type Part = (runtime: Runtime) => Promise<unknown>;

/**
 * Runs one or more apps on the runtime and the store of a real node. The handlers run in this process. Always close it,
 * for example with "await using": that fails if a handler has failed, or if a duplicate had an effect.
 *
 * A name in emitsTo that none of the apps has accepts all events, and sent lists them.
 */
export class Runtime {
  /** The virtual time. */
  time = new Date(NaN);
  private readonly link: Link;
  private readonly receivers = new Map<string, (data: Uint8Array) => Packed>();
  /** Resolves when the runtime has ended: to its report if it has failed, and otherwise to undefined. */
  private readonly ended: Promise<string | undefined>;
  private queue: Promise<unknown> = Promise.resolve();
  private keys = 0;
  private report = "";
  /** The number of requests that are not done. */
  private waiting = 0;
  /** A failure that only a client has seen. */
  private hidden: unknown;

  /** The runtime refers to each version by its place. */
  private constructor(private readonly versions: App[], private readonly child: Child, private readonly sinkFunctions: boolean) {
    this.link = new Link(child.stdout, child.stdin);
    child.stderr.on("data", (chunk) => (this.report += new TextDecoder().decode(chunk)));
    child.on("error", (error) => (this.report += `${error.message}: put writ on the PATH, or set WRIT_BINARY`));
    this.ended = new Promise((resolve) => child.on("close", (status) => resolve(status === 0 ? undefined : this.report)));
  }

  /** Starts a runtime without entities. */
  static start(app: App | readonly App[], options: RuntimeOptions = {}): Promise<Runtime> {
    return Runtime.launch(app, options);
  }

  /** Only the library uses this. */
  static async explore(app: App | readonly App[], begin: Part, check: Part, options: ExploreOptions): Promise<number> {
    const { binary, now, maxFailures = 3 } = options;
    if (!(Number.isSafeInteger(maxFailures) && maxFailures > 0)) throw new RangeError(`maxFailures is ${maxFailures}: give a positive integer`);
    const runtime = await Runtime.launch(app, { binary, now, sinkFunctions: true }, options), initial = runtime.versions.length;
    const parts = options.setup ? [options.setup, begin, check] : [begin, check];
    for (let runs = 1, left = 0, shown = performance.now(); ; runs++) {
      if (runs > 1 && performance.now() - shown >= PROGRESS_MS) {
        shown = performance.now();
        console.warn(`writ: ${runs - 1} runs have passed, and at least ${left} more follow; maxFailures is ${maxFailures}`);
      }
      runtime.receivers.clear();
      runtime.versions.length = initial;
      for (const part of parts) {
        try {
          if ((await part(runtime)) === false && part === check) throw new Error("check returned false");
          if (runtime.hidden) throw runtime.hidden;
        } catch (error) {
          runtime.countWaiting(1);
          runtime.child.stdin.end();
          const hint = part === begin && error instanceof RejectedError ? USE_START : "";
          throw Object.assign(new Error(`${String(error)}${hint}\n${await runtime.ended}`), { cause: error });
        }
        const next = await runtime.request({ type: "close" });
        if (next.type !== "done") return runs;
        left = next.left ?? 0;
      }
    }
  }

  private static async launch(app: App | readonly App[], options: RuntimeOptions, explore?: ExploreOptions): Promise<Runtime> {
    const { seed = 0, binary = await findBinary(), sinkFunctions = false, now } = options, apps = [app].flat();
    const manifests = apps.map((one) => manifestOf(one, sinkFunctions)), start = now && Math.max(1, micros(now));
    const runtime = new Runtime(apps, load("child_process").spawn(binary, ["test-runtime", "--seed", String(seed)]), sinkFunctions);
    const exploration = explore && { explore: true, setup: explore.setup !== undefined, must_finish: explore.mustFinish, max_failures: explore.maxFailures };
    await runtime.request({ manifests, micros: start, sink_functions: sinkFunctions, ...exploration });
    return runtime;
  }

  /** Delivers the remaining events, repeats all messages, and audits the store. */
  async close(): Promise<void> {
    const { hidden } = this, closed = this.request({ type: "close" });
    this.hidden = undefined;
    await (hidden ? closed.catch(() => undefined) : closed);
    if (hidden) throw hidden;
  }

  /** Closes the runtime at the end of a block with "await using". */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Sends a command, and throws what Client.call would. For a deferred reply, it lets time pass. */
  async call<S, C extends object, R extends object, K = never>(command: Command<S, C, R, K>, id: string, fields: Input<C, K>, options: { key?: string | undefined } = {}): Promise<R> {
    const issued = this.sinkFunctions ? micros(this.time) : 0;
    return valueOf(command.reply, await this.request({ type: "call", kind: command.kind, id, message: packInput(command.message, fields), idempotency_key: options.key, micros: issued }));
  }

  /** Sends a command, and returns as soon as it has an outcome or has deferred its reply, as a saga does. */
  async start<S, C extends object, R extends object, K = never>(command: Command<S, C, R, K>, id: string, fields: Input<C, K>, options: { key?: string | undefined } = {}): Promise<Started<R>> {
    const call = { type: "call", kind: command.kind, id, message: packInput(command.message, fields), idempotency_key: options.key || this.newKey(), micros: micros(this.time) };
    const pending = () => this.request({ ...call, no_wait: true }).then((done) => done.pending === true, (error: unknown) => {
      if (error instanceof RejectedError) return false;
      throw error;
    });
    await pending();
    return { pending, reply: async () => valueOf(command.reply, await this.request(call)) };
  }

  /** Runs a query, and returns its reply. */
  async ask<Q extends object, R extends object, K = never>(query: Query<Q, R, K>, id: string, fields: Input<Q, K>): Promise<R> {
    return valueOf(query.reply, await this.request({ type: "read", kind: query.kind, id, message: packInput(query.query, fields) }));
  }

  /** Returns an entity's state. */
  async get<S extends object>(kind: Kind<S>, id: string): Promise<S> {
    return valueOf(kind.state, await this.request({ type: "read", kind: kind.name, id }));
  }

  /** Returns the ids of the selected entities, in the order of a list. */
  async ids<S extends object>(kind: Kind<S>, { prefix, index, value, from, to }: Selection = {}): Promise<string[]> {
    return (await this.request({ type: "ids", kind: kind.name, select: { prefix, index, value, start: from, end: to } })).ids ?? [];
  }

  /** Returns the entries of an entity's journal, oldest first. */
  async journal<S extends object, E extends object>(kind: Kind<S>, id: string, journal: Journal<E>): Promise<E[]> {
    return valuesOf(journal.event, await this.request({ type: "journal", kind: kind.name, id, journal: journal.name }));
  }

  /** Returns the events of one type that have been emitted to a kind or a sink, in the order of their commits. */
  async sent<E extends object>(to: string, type: Message<E>): Promise<E[]> {
    return valuesOf(type, await this.request({ type: "sent", kind: to, request: type.name }));
  }

  /** Delivers an event, and those that it causes. source is its pretended emitter. */
  async emit<S extends object, E extends object>(kind: Kind<S>, id: string, type: Message<E>, event: Given<E>, options: { source?: Address | undefined } = {}): Promise<void> {
    await this.request({ type: "emit", kind: kind.name, id, message: pack(type, event), source: options.source ?? { kind: "test", id: "test" } });
  }

  /**
   * Signs a webhook, and passes it through the routes of a declared source. An object is sent as JSON. It returns if the
   * command is executed, was executed before, or is ignored. It throws RejectedError if the handler rejects it, and
   * otherwise the error that the sender would get.
   */
  async webhook(source: Source | string, body: object | string, { id = this.newKey(), headers }: WebhookOptions = {}): Promise<void> {
    await this.request({ type: "webhook", kind: typeof source === "string" ? source : source.name, id, headers, body: bytesOf(body) });
  }

  /**
   * Replaces the app of the same name, or adds it. The new code gets the stored data, timers and open sagas. Like
   * "writ deploy", it refuses a breaking change unless force is set. It then throws WritError.
   */
  async deploy(app: App, { force = false }: { force?: boolean | undefined } = {}): Promise<void> {
    const manifests = [manifestOf(app, this.sinkFunctions)];
    this.versions.push(app);
    await this.request({ type: "deploy", manifests, force }).catch((error: unknown) => {
      this.versions.splice(this.versions.lastIndexOf(app), 1);
      throw error;
    });
  }

  /**
   * Returns a real Client that calls this runtime, for the code under test. Its calls are retried for one minute of
   * virtual time. It cannot watch, and a sink function cannot use it.
   */
  client(): Client {
    const client = new Client({ nodes: [NODE], fetch: (url, init) => this.forward(String(url).slice(NODE.length), init ?? {}) });
    client.cluster.virtualTime = () => this.time;
    return client;
  }

  /** Plays the external system behind a sink, in place of its function. The receiver declines a request by throwing Reject. */
  async answer<S, Q extends object, R extends object>(sink: Sink<S, Q, R>, receiver: (request: Q) => Returned<R>): Promise<void> {
    const known = [...this.receivers.keys()].some((key) => key.startsWith(`${sink.name} `));
    this.receivers.set(`${sink.name} ${sink.request.name}`, (data) => ({ type: sink.reply.name, data: marshalFor("result", sink.reply, returnedAs(sink.reply, receiver(unmarshal(sink.request, data)))) }));
    if (this.sinkFunctions || !known) await this.request({ type: "answer", kind: sink.name, request: sink.request.name });
  }

  /** Keeps events and requests from reaching a kind or a whole sink, until the returned function is called. */
  async hold(destination: { readonly name: string }): Promise<() => Promise<void>> {
    const hold = { kind: destination.name, idempotency_key: this.newKey() };
    await this.request({ type: "hold", ...hold });
    return async () => void (await this.request({ type: "release", ...hold }));
  }

  /** Lets time pass until all sagas have ended. It fails if one needs an operator, or never ends. */
  async finishSagas(): Promise<void> {
    await this.request({ type: "finish_sagas" });
  }

  /** Delivers all events, and those that they cause. */
  quiesce(): Promise<void> {
    return this.advance(0);
  }

  /** Lets time pass. Timers and schedules fire, and keys and idle entities expire. */
  async advance(ms: number): Promise<void> {
    await this.request({ type: "advance", micros: micros(ms) });
  }

  /** Kills the node, and restarts it after the outage with only its committed data. */
  async crash(outageMs = 0): Promise<void> {
    await this.request({ type: "outage", micros: micros(outageMs) });
  }

  private async forward(path: string, { method, headers, body }: RequestInit): Promise<Response> {
    try {
      // It would wait for the request that has called the function.
      if (isInFunction()) throw new Error("a sink function cannot call its own Runtime: give it a fake client");
      const done = await this.request({ type: "http", method, path, headers, body: bytesOf(body ?? "") });
      return new Response(new Uint8Array(done.body ?? EMPTY), { status: done.status ?? 500, headers: done.headers ?? {} });
    } catch (error) {
      this.hidden ??= error; // the code under test may swallow the client's error
      throw error;
    }
  }

  /** Lets the process end while no request waits, so that a runtime which was not closed does not hang the tests. */
  private countWaiting(change: number): void {
    this.waiting += change;
    const { child } = this;
    for (const handle of [child, child.stdin, child.stdout, child.stderr]) handle[this.waiting > 0 ? "ref" : "unref"]?.();
  }

  private newKey(): string {
    return `writ-runtime-${++this.keys}`;
  }

  /** Sends a request once the earlier ones are done, because the runtime takes one at a time. */
  private request(request: Record<string, unknown>): Promise<Frame> {
    this.countWaiting(1);
    const done = this.queue.then(() => this.converse(request)).finally(() => this.countWaiting(-1));
    this.queue = done.catch(() => undefined);
    return done;
  }

  private async converse(request: Record<string, unknown>): Promise<Frame> {
    this.link.send(encodeFrame(request));
    for (let frame; (frame = await this.link.receive<Frame>().catch(() => undefined)); ) {
      if (frame.type === "done") {
        this.time = new Date((frame.micros ?? 0) / 1000);
        const { error } = frame;
        if (!error) return frame;
        if (request.type !== "call" && request.type !== "webhook") throw new WritError(error);
        throw error.class === "rejected" ? new RejectedError(error, false, 0) : new (error.class === "unknown" ? OutcomeUnknownError : NotExecutedError)(error);
      }
      const app = this.versions[frame.version ?? 0] as App;
      if (frame.call) {
        this.link.send(encodeFrame({ type: "return", return: { result: await this.runCall(app, frame.call) } }));
        continue;
      }
      const checks: Promise<void>[] = [], results = frame.tasks?.map((task) => app.runTask(task, { checks }));
      await Promise.all(checks);
      this.link.send(results ? encodeResults(results) : encodeFrame(this.receive(frame)));
    }
    const report = await this.ended;
    if (report !== undefined || request.type !== "close") throw new Error(`the runtime reports:\n${report ?? "it is closed"}`);
    for (const line of this.report.match(/^writ: (note|warning): .*$/gm) ?? []) console.warn(line);
    this.report = "";
    return {};
  }

  private async runCall(app: App, call: RawCall): Promise<Result> {
    const receiver = this.receivers.get(`${call.sink} ${call.message.type}`);
    if (!receiver) return app.runCall(call, (call.attempt ?? 1) > 1);
    try {
      return { reply: receiver(call.message.data ?? EMPTY).data };
    } catch (error) {
      const decision = refusalOf(error);
      if (decision?.reject || decision?.not_yet) return decision;
      this.child.kill();
      throw error;
    }
  }

  private receive({ kind, message }: Frame): object {
    try {
      return { status: 200, message: this.receivers.get(`${kind} ${message?.type}`)?.(message?.data ?? EMPTY) };
    } catch (error) {
      if (refusalOf(error)?.reject) return { status: 402 };
      this.child.kill();
      throw error;
    }
  }
}

/**
 * Tests sagas against every failure, and returns the number of runs. Each run has an empty Runtime with sinkFunctions.
 * It calls begin, lets all sagas end, and calls check, which throws if an invariant is broken. Let begin reset your
 * fakes, and send its commands with start.
 *
 * In turn, each request is refused, arrives late, is answered late, and loses its reply, and the node crashes at each
 * commit. The first run that fails throws an error with its failures and commits. If all pass, the steps and undos
 * that never ran are logged. A test that takes long prints its progress.
 */
export function exploreFailures(
  app: App | readonly App[], begin: (runtime: Runtime) => Promise<unknown>, check: (runtime: Runtime) => Promise<void>, options: ExploreOptions = {},
): Promise<number> {
  return Runtime.explore(app, begin, check, options);
}

function valueOf<R extends object>(type: Message<R>, { message }: Frame): R {
  return unmarshal(type, message?.data ?? EMPTY);
}

function valuesOf<R extends object>(type: Message<R>, { messages = [] }: Frame): R[] {
  return messages.map(({ data = EMPTY }) => unmarshal(type, data));
}

function manifestOf(app: App, sinkFunctions: boolean): string {
  if (sinkFunctions) app.checkFunctions();
  return app.manifest();
}

function bytesOf(body: object | string): Uint8Array {
  return body instanceof Uint8Array ? body : new TextEncoder().encode(typeof body === "string" ? body : encode(body));
}
