/** Drives the real runtime, which the writ binary runs in virtual time. */
import type { App } from "./app.js";
import { unmarshal } from "./codec.js";
import { pack, refusalOf } from "./context.js";
import { NotExecutedError, OutcomeUnknownError, Problem, RejectedError, WritError } from "./errors.js";
import type { Command, Kind, Query, Sink } from "./kind.js";
import { Link, encodeFrame, encodeResults } from "./link.js";
import { loadPromiseHooks } from "./mistakes.js";
import { Child, load, process } from "./node.js";
import { EMPTY, Packed, Task, micros } from "./protocol.js";
import type { Input, Message } from "./schema.js";
import type { Selection } from "./types.js";

interface Frame {
  type?: string;
  tasks?: Task[];
  kind?: string;
  message?: Packed;
  ids?: string[];
  micros?: number;
  error?: Problem & { class: "rejected" | "not_executed" | "unknown" };
}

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

  private constructor(private readonly app: App, private readonly child: Child) {
    let report = "";
    this.link = new Link(child.stdout, child.stdin);
    child.stderr.on("data", (chunk) => (report += new TextDecoder().decode(chunk)));
    child.on("error", (error) => (report += `${error.message}: put writ on the PATH, or set WRIT_BINARY`));
    this.ended = new Promise((resolve) => child.on("close", (status) => resolve(status === 0 ? undefined : report)));
  }

  /** A seed above 0 injects crashes and delays. The binary's default is WRIT_BINARY, or "writ". */
  static async start(app: App, options: { seed?: number; binary?: string } = {}): Promise<Runtime> {
    const { seed = 0, binary = process.env.WRIT_BINARY || "writ" } = options, manifest = app.manifest();
    await loadPromiseHooks();
    const runtime = new Runtime(app, (await load("child_process")).spawn(binary, ["test-runtime", "--seed", String(seed)]));
    await runtime.request({ manifest });
    return runtime;
  }

  /** Delivers the remaining events, repeats all messages, and audits the store. */
  async close(): Promise<void> {
    await this.request({ type: "close" });
  }

  /** Sends a command, and throws what Client.call would. For a deferred reply, it lets time pass. */
  async call<S, C extends object, R extends object, K = never>(command: Command<S, C, R, K>, id: string, fields: Input<C, K>, options: { key?: string } = {}): Promise<R> {
    return valueOf(command.reply, await this.request({ type: "call", kind: command.kind, id, message: pack(command.message, fields), idempotency_key: options.key }));
  }

  /** Runs a query, and returns its reply. */
  async ask<Q extends object, R extends object, K = never>(query: Query<Q, R, K>, id: string, fields: Input<Q, K>): Promise<R> {
    return valueOf(query.reply, await this.request({ type: "read", kind: query.kind, id, message: pack(query.query, fields) }));
  }

  /** Returns an entity's state. */
  async get<S extends object>(kind: Kind<S>, id: string): Promise<S> {
    return valueOf(kind.state, await this.request({ type: "read", kind: kind.name, id }));
  }

  /** Returns the ids of the selected entities, in the order of a list. */
  async ids<S extends object>(kind: Kind<S>, { prefix, index, value, from, to }: Selection = {}): Promise<string[]> {
    return (await this.request({ type: "ids", kind: kind.name, select: { prefix, index, value, start: from, end: to } })).ids ?? [];
  }

  /** Plays the external system behind a sink. The receiver declines a request by throwing Reject. */
  async answer<S, Q extends object, R extends object>(sink: Sink<S, Q, R>, receiver: (request: Q) => Partial<R>): Promise<void> {
    const known = [...this.receivers.keys()].some((key) => key.startsWith(`${sink.name} `));
    this.receivers.set(`${sink.name} ${sink.request.name}`, (data) => pack(sink.reply, receiver(unmarshal(sink.request, data))));
    if (!known) await this.request({ type: "answer", kind: sink.name });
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
      const checks: Promise<void>[] = [], results = frame.tasks?.map((task) => this.app.runTask(task, { checks }));
      await Promise.all(checks);
      this.link.send(results ? encodeResults(results) : encodeFrame(this.receive(frame)));
    }
    const report = await this.ended;
    if (report !== undefined || request.type !== "close") throw new Error(`the runtime reports:\n${report ?? "it is closed"}`);
    return {};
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

function valueOf<R extends object>(type: Message<R>, { message }: Frame): R {
  return unmarshal(type, message?.data ?? EMPTY);
}
