/** Drives the real runtime, which the writ binary runs in virtual time. */
import type { App } from "./app.js";
import { marshalFor, unmarshal } from "./codec.js";
import { packInput, refusalOf } from "./context.js";
import { NotExecutedError, OutcomeUnknownError, type Problem, RejectedError, WritError } from "./errors.js";
import type { Command, Kind, Query, Sink } from "./kind.js";
import { Link, encodeFrame, encodeResults } from "./link.js";
import { type Child, load, process } from "./node.js";
import { EMPTY, type Packed, type RawCall, type Result, type Task, micros } from "./protocol.js";
import type { Given, Input, Message } from "./schema.js";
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
}

/** The options of Runtime.start. */
export interface RuntimeOptions {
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
  /** The default is that of findBinary. */
  binary?: string | undefined;
}

/** A command that is committed, and whose reply may still be pending. */
export interface Started<R> {
  /** Reports whether the reply is still pending. */
  pending(): Promise<boolean>;
  /** Lets time pass until the command has an outcome, and returns or throws it as Runtime.call does. */
  reply(): Promise<R>;
}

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
 * Runs an app on the runtime and the store of a real node. The handlers run in this process, and the clock starts on
 * 1 January 2000. Always close it: that fails if a handler has failed, or if a duplicate had an effect.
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

  private constructor(private readonly app: App, private readonly child: Child, private readonly sinkFunctions: boolean) {
    this.link = new Link(child.stdout, child.stdin);
    child.stderr.on("data", (chunk) => (this.report += new TextDecoder().decode(chunk)));
    child.on("error", (error) => (this.report += `${error.message}: put writ on the PATH, or set WRIT_BINARY`));
    this.ended = new Promise((resolve) => child.on("close", (status) => resolve(status === 0 ? undefined : this.report)));
  }

  /** Starts a runtime without entities. */
  static start(app: App, options: RuntimeOptions = {}): Promise<Runtime> {
    return Runtime.launch(app, options);
  }

  /** Only the library uses this. */
  static async explore(app: App, begin: Part, check: Part, options: ExploreOptions): Promise<number> {
    const runtime = await Runtime.launch(app, { binary: options.binary, sinkFunctions: true }, options);
    const parts = options.setup ? [options.setup, begin, check] : [begin, check];
    for (let runs = 1; ; runs++) {
      runtime.receivers.clear();
      for (const part of parts) {
        try {
          if ((await part(runtime)) === false && part === check) throw new Error("check returned false");
        } catch (error) {
          runtime.child.stdin.end();
          const hint = part === begin && error instanceof RejectedError ? USE_START : "";
          throw Object.assign(new Error(`${String(error)}${hint}\n${await runtime.ended}`), { cause: error });
        }
        if ((await runtime.request({ type: "close" })).type !== "done") return runs;
      }
    }
  }

  private static async launch(app: App, options: RuntimeOptions, explore?: ExploreOptions): Promise<Runtime> {
    const { seed = 0, binary = await findBinary(), sinkFunctions = false } = options, manifest = app.manifest();
    if (sinkFunctions) app.checkFunctions();
    const runtime = new Runtime(app, load("child_process").spawn(binary, ["test-runtime", "--seed", String(seed)]), sinkFunctions);
    const setup = explore?.setup !== undefined, mustFinish = explore?.mustFinish === true;
    await runtime.request({ manifest, sink_functions: sinkFunctions, explore: explore !== undefined, setup, must_finish: mustFinish });
    return runtime;
  }

  /** Delivers the remaining events, repeats all messages, and audits the store. */
  async close(): Promise<void> {
    await this.request({ type: "close" });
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

  /** Plays the external system behind a sink, in place of its function. The receiver declines a request by throwing Reject. */
  async answer<S, Q extends object, R extends object>(sink: Sink<S, Q, R>, receiver: (request: Q) => Given<R>): Promise<void> {
    const known = [...this.receivers.keys()].some((key) => key.startsWith(`${sink.name} `));
    this.receivers.set(`${sink.name} ${sink.request.name}`, (data) => ({ type: sink.reply.name, data: marshalFor("result", sink.reply, receiver(unmarshal(sink.request, data))) }));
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

  private newKey(): string {
    return `writ-runtime-${++this.keys}`;
  }

  /** Sends a request once the earlier ones are done, because the runtime takes one at a time. */
  private request(request: Record<string, unknown>): Promise<Frame> {
    const done = this.queue.then(() => this.converse(request));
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
        if (request.type !== "call") throw new WritError(error);
        throw error.class === "rejected" ? new RejectedError(error, false, 0) : new (error.class === "unknown" ? OutcomeUnknownError : NotExecutedError)(error);
      }
      if (frame.call) {
        this.link.send(encodeFrame({ type: "return", return: { result: await this.runCall(frame.call) } }));
        continue;
      }
      const checks: Promise<void>[] = [], results = frame.tasks?.map((task) => this.app.runTask(task, { checks }));
      await Promise.all(checks);
      this.link.send(results ? encodeResults(results) : encodeFrame(this.receive(frame)));
    }
    const report = await this.ended;
    if (report !== undefined || request.type !== "close") throw new Error(`the runtime reports:\n${report ?? "it is closed"}`);
    for (const line of this.report.match(/^writ: (note|warning): .*$/gm) ?? []) console.warn(line);
    this.report = "";
    return {};
  }

  private async runCall(call: RawCall): Promise<Result> {
    const receiver = this.receivers.get(`${call.sink} ${call.message.type}`);
    if (!receiver) return this.app.runCall(call, (call.attempt ?? 1) > 1);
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
 * that never ran are logged.
 */
export function exploreFailures(
  app: App, begin: (runtime: Runtime) => Promise<unknown>, check: (runtime: Runtime) => Promise<void>, options: ExploreOptions = {},
): Promise<number> {
  return Runtime.explore(app, begin, check, options);
}

function valueOf<R extends object>(type: Message<R>, { message }: Frame): R {
  return unmarshal(type, message?.data ?? EMPTY);
}
