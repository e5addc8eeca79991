/** Runs the tasks of all nodes, and watches over the handlers. */
import { Calls } from "./calls.js";
import { Cluster } from "./cluster.js";
import { Connections } from "./connections.js";
import type { RunCall } from "./functions.js";
import type { Limits } from "./limits.js";
import { type Frame, Link, encodeFrame, encodeResults } from "./link.js";
import { type Server, load, process, sleep } from "./node.js";
import type { Host, RawCall, Result, Task } from "./protocol.js";
import { type TlsFiles, followFiles } from "./tls.js";
import type { TokenOptions } from "./types.js";
import { VERSION } from "./version.js";
import { Watchdog } from "./watchdog.js";

/** How a worker reaches the cluster. The default token is in the file WRIT_WORKER_TOKEN_FILE, or else in WRIT_TOKEN. The default of insecure is WRIT_INSECURE. */
export interface WorkerOptions extends TokenOptions {
  /** The URLs of some nodes' HTTP APIs, or of their load balancer. Default: WRIT_URL, or http://127.0.0.1:7401. */
  nodes?: readonly string[] | undefined;
  /** Certificate files, which the worker follows. Default for their ca: WRIT_CA. */
  tls?: TlsFiles | undefined;
  /** The PEM text of a private authority, in place of tls. */
  ca?: string | undefined;
}

type RunTask = (task: Task, host: Host) => Result[];

const TICK_MS = 100;
// After this time, a frame's remaining tasks are left to the node, so that its answer is not late.
const FRAME_MS = 500;
// After a signal, the rest of the program has this long to end by itself.
const EXIT_MS = 10_000;

// A node waits this long for an answer.
const ANSWER_MS = 5000;
// After that, the watchdog waits this long for an interruption, which cannot end a blocking call such as execSync.
const INTERRUPT_MS = 1000;
// While sink functions run, a node waits this much longer for a late handler, and so does the watchdog.
const CALL_GRACE_MS = 30_000;
// Beside a long call, a handler is interrupted instead of ending the process. A call is long once it has run for this
// time, and from its start if its timeout is above the default.
const LONG_CALL_MS = 1000;
const DEFAULT_TIMEOUT_MS = 30_000;

/** A running worker. Create it with App.start. */
export class Worker {
  private stopping = false;
  private connections?: Connections;
  private finished?: Promise<void>; // undefined if the process was started only for its manifest
  private readonly watchdog = new Watchdog(ANSWER_MS + CALL_GRACE_MS);
  private limit?: Host["limit"];
  private readonly calls = new Set<{ longFrom: number }>(); // the running sink functions

  private constructor(private readonly runTask: RunTask) {}

  /** Only the library uses this. */
  static async start(app: string, manifest: string, runTask: RunTask, runCall: RunCall, limits: Limits, options: WorkerOptions): Promise<Worker> {
    const { WRIT_PRINT_MANIFEST, WRIT_URL, WRIT_CA, WRIT_INSECURE, WRIT_READY_ADDR } = process.env, worker = new Worker(runTask);
    if (WRIT_PRINT_MANIFEST) {
      writeManifest(manifest);
      return worker;
    }
    const insecure = options.insecure ?? /^(1|t|true)$/i.test(WRIT_INSECURE ?? "");
    const cluster = new Cluster({ nodes: options.nodes ?? (WRIT_URL || "http://127.0.0.1:7401").split(","), insecure, ...tokenOptions(options) });
    await cluster.tokens.refresh(0);
    if (options.tls && options.ca !== undefined) throw new TypeError("give only one of tls and ca");
    const ca = options.ca ?? options.tls?.ca ?? WRIT_CA, hasFiles = options.tls || (ca && !options.ca);
    const tls = hasFiles ? followFiles({ ...options.tls, ca }) : () => ({ ca: options.ca });
    if ((ca || hasFiles) && cluster.nodes.some((url) => url.startsWith("http:"))) throw new TypeError("a node's URL would not use TLS: write https://");
    const name = encodeURIComponent(`${load("os").hostname()}-${process.pid}`).slice(-255), { createHash } = load("crypto");
    const hash = createHash("sha256").update(manifest).digest("hex");
    const query = new URLSearchParams({ app, manifest: hash, name, functions: "1", takeovers: "1", reports: "1", library_version: VERSION });
    const calls = new Calls((call) => worker.track(call, runCall), limits);
    const connect = () => new Connections(cluster, `/worker?${query}`, tls, (frame, link) => worker.work(frame, link), calls);
    const vm = load("vm"), globals = vm.createContext<{ step?: () => Result }>({});
    worker.limit = (step) => vm.runInContext("step()", Object.assign(globals, { step }), { timeout: ANSWER_MS, displayErrors: false }) as Result;
    worker.finished = worker.supervise(connect, WRIT_READY_ADDR ? await serveReadiness(worker, WRIT_READY_ADDR) : undefined);
    return worker;
  }

  /** Whether the worker is connected to all live nodes, and its manifest is the current one. */
  get ready(): boolean {
    return !this.stopping && this.connections?.ready === true;
  }

  /** Finishes the tasks and calls that the nodes have sent, delivers their results, and disconnects. */
  async stop(): Promise<void> {
    this.stopping = true;
    await this.finished;
  }

  /** Only the library uses this. */
  async runUntilSignal(): Promise<void> {
    if (!this.finished) return;
    this.watchdog.ownsProcess = true;
    let received = "";
    const listeners = ["SIGTERM", "SIGINT"].map((signal) => [signal, () => ([received, this.stopping] = [signal, true])] as const);
    if (process.platform === "win32") listeners.push(["SIGBREAK", listeners[0]![1]]); // it stands for SIGTERM, which Windows cannot send
    for (const [signal, listener] of listeners) process.on(signal, listener);
    await this.finished;
    for (const [signal, listener] of listeners) process.off(signal, listener);
    // The listener has kept the signal from ending the process, which a server in it would now keep alive.
    if (process.listenerCount(received) === 0) (setTimeout(() => process.kill(process.pid, received), EXIT_MS) as unknown as { unref(): void }).unref();
  }

  private async supervise(connect: () => Connections, probe?: Server): Promise<void> {
    const stopWatchdog = this.watchdog.start();
    for (this.connections = connect(); !this.stopping; await sleep(TICK_MS)) this.connections.search();
    await this.connections.stop();
    probe?.close();
    probe?.closeAllConnections();
    await stopWatchdog();
  }

  private async track(call: RawCall, run: RunCall): Promise<Result> {
    const running = { longFrom: call.timeout / 1000 > DEFAULT_TIMEOUT_MS ? 0 : performance.now() + LONG_CALL_MS };
    this.calls.add(running);
    const ended = this.watchdog.allowFunction(call.timeout / 1000);
    return run(call).finally(() => {
      this.calls.delete(running);
      ended();
    });
  }

  private runsLongCall(): boolean {
    const now = performance.now();
    return this.calls.values().some(({ longFrom }) => longFrom <= now);
  }

  /**
   * Answers a frame. A time limit costs a thread for each step, so only suspects get one, and the steps beside a long
   * call. Under a debugger suspects are not announced, because the node would take a breakpoint for an endless loop.
   */
  private async work({ tasks = [], may_skip: maySkip, announce }: Frame, link: Link): Promise<Uint8Array> {
    Link.flush();
    const { debugging } = this.watchdog, suspect = announce && !debugging;
    const limit = suspect || (!debugging && this.runsLongCall()) ? this.limit : undefined;
    if (suspect) await new Promise<void>((flushed) => link.send(encodeFrame({ type: "started" }), flushed));
    const began = performance.now(), end = began + FRAME_MS;
    const beginStep = () => this.watchdog.beat(), checks: Promise<void>[] = [];
    const grace = this.calls.size > 0 ? CALL_GRACE_MS : 0;
    this.watchdog.limitHandlers(ANSWER_MS + (limit ? INTERRUPT_MS : 0) + grace);
    try {
      const results = tasks.map((task, i) => (maySkip && i > 0 && performance.now() > end ? [] : this.runTask(task, { beginStep, limit, checks })));
      const took = performance.now() - began, encode = () => encodeResults(results, maySkip, took);
      return checks.length === 0 ? encode() : Promise.all(checks).then(encode);
    } finally {
      this.watchdog.limitHandlers(0);
    }
  }
}

/** Ignores WRIT_TOKEN_FILE, which is for the command line and often names an administrator's token. */
function tokenOptions({ token, tokenFile }: TokenOptions): TokenOptions {
  const { WRIT_WORKER_TOKEN_FILE, WRIT_TOKEN } = process.env;
  if (tokenFile || (token ?? undefined) !== undefined) return { token, tokenFile };
  return WRIT_WORKER_TOKEN_FILE ? { tokenFile: WRIT_WORKER_TOKEN_FILE } : { token: WRIT_TOKEN };
}

function writeManifest(manifest: string): void {
  try {
    load("fs").writeFileSync(process.env.WRIT_MANIFEST_FILE ?? "", `${manifest}\n`);
  } catch { // writ has named no file, or runs outside this container
    console.log(manifest);
  }
}

function serveReadiness(worker: Worker, address: string): Promise<Server> {
  const [, host, port] = /^\[?(.*?)]?:(\d+)$/.exec(address) ?? [];
  if (!port) throw new TypeError(`WRIT_READY_ADDR is "${address}": give host:port or :port`);
  const server = load("http").createServer((_, response) => response.writeHead(worker.ready ? 200 : 503).end());
  return new Promise((resolve, reject) => {
    server.on("error", reject);
    server.listen(Number(port), host || undefined, () => resolve(server));
  });
}
