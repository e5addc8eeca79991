/** Keeps a worker connected to every node, and runs their tasks. */
import { Cluster } from "./cluster.js";
import { parseObject } from "./json.js";
import { Socket, load } from "./node.js";
import { EMPTY, Result, Task } from "./protocol.js";

export interface WorkerOptions {
  /** The URLs of some nodes' HTTP APIs. Default: WRIT_URL, or http://localhost:7401. */
  nodes?: readonly string[];
  /** Default: WRIT_TOKEN. */
  token?: string;
  /** The PEM certificate of a private authority. Default: the file named by WRIT_CA. */
  ca?: string;
}

interface Frame {
  type?: string;
  node?: string;
  nodes?: { id: string; address?: string }[];
  current?: boolean;
  tasks?: Task[];
  announce?: boolean;
  reason?: string;
}

const MAX_FRAME = 32 << 20;
const MAX_SILENCE_MS = 15_000;
const SPANS = new Set(["data", "state", "key", "from", "to", "body"]);

// The watchdog runs in a thread. The counter is odd while a task runs. A node waits five seconds for an answer, and a
// handler that takes longer cannot be interrupted, so the process ends.
const WATCHDOG = `Promise.all([import("node:worker_threads"), import("node:fs")]).then(([{ workerData }, fs]) => {
  let seen = 0, ticks = 0;
  setInterval(() => {
    const now = Atomics.load(workerData, 0);
    ticks = now === seen && now % 2 !== 0 ? ticks + 1 : 0;
    seen = now;
    if (ticks < 10) return;
    fs.writeSync(2, "writ: a handler has run for five seconds, so the worker exits\\n");
    process.kill(process.pid, "SIGKILL");
  }, 500);
});`;

export async function runWorker(app: string, manifest: string, runTask: (task: Task) => Result[], options: WorkerOptions): Promise<void> {
  const { default: process } = await load("process");
  const { WRIT_PRINT_MANIFEST, WRIT_URL, WRIT_TOKEN, WRIT_CA } = process.env;
  if (WRIT_PRINT_MANIFEST) return console.log(manifest);
  const cluster = new Cluster({ nodes: options.nodes ?? (WRIT_URL || "http://localhost:7401").split(","), token: options.token ?? WRIT_TOKEN });
  const ca = options.ca ?? (WRIT_CA ? (await load("fs")).readFileSync(WRIT_CA, "utf8") : undefined);
  if (ca && cluster.nodes.some((url) => url.startsWith("http:"))) throw new TypeError("a node's URL would not use TLS: write https://");
  const name = encodeURIComponent(`${(await load("os")).hostname()}-${process.pid}`).slice(-255);
  const query = new URLSearchParams({ app, manifest: (await load("crypto")).createHash("sha256").update(manifest).digest("hex"), name });
  const progress = new Int32Array(new SharedArrayBuffer(4));
  if (!(await load("inspector")).url()) new (await load("worker_threads")).Worker(WATCHDOG, { eval: true, workerData: progress, execArgv: [] }).unref();

  const worker = new Worker(cluster, `/worker?${query}`, ca, (task) => {
    Atomics.add(progress, 0, 1);
    try {
      return runTask(task);
    } finally {
      Atomics.add(progress, 0, 1);
    }
  });
  for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => worker.stop());
  await worker.run();
}

class Worker {
  private stopping = false;
  private readonly loops = new Map<string, Promise<void>>(); // by URL
  private readonly links = new Map<string, Link>(); // by node id

  constructor(
    private readonly cluster: Cluster, private readonly path: string, private readonly ca: string | undefined, private readonly runTask: (task: Task) => Result[],
  ) {}

  async run(): Promise<void> {
    for (const url of this.cluster.nodes) this.start(url, "");
    while (this.loops.size > 0) await Promise.all(this.loops.values());
  }

  stop(): void {
    this.stopping = true;
    for (const link of this.links.values()) link.leave();
  }

  private start(url: string, id: string): void {
    if (!this.loops.has(url) && !this.stopping) this.loops.set(url, this.keep(url, id).finally(() => this.loops.delete(url)));
  }

  /** Reconnects to a node for as long as it is configured or listed, unless another address reaches it. */
  private async keep(url: string, id: string): Promise<void> {
    const wanted = () => this.cluster.nodes.includes(url) || this.links.size === 0 || [...this.links.values()].some((link) => link.listed.includes(url));
    for (let pauseMs = 50, reported = ""; !this.stopping && wanted(); pauseMs = Math.min(2 * pauseMs, 1000)) {
      try {
        if (!this.links.has(id)) {
          const link = await this.connect(url);
          await this.serve(url, link, (node) => ([id, pauseMs, reported] = [node, 50, ""]));
        }
      } catch (error) {
        const problem = (error instanceof Error && error.message) || String(error);
        if (problem !== reported && !this.stopping) console.error(`writ: no connection to ${url}, retrying: ${problem}`);
        reported = problem;
      }
      if (!this.stopping) await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }

  private async connect(url: string): Promise<Link> {
    const http = await load(url.startsWith("https:") ? "https" : "http");
    const headers = { ...this.cluster.headers, Connection: "Upgrade", Upgrade: "writ-worker/1" };
    return new Promise((resolve, reject) => {
      const request = http.request(url + this.path, { headers, agent: false, timeout: 5000, ca: this.ca });
      request.on("error", reject);
      request.on("timeout", () => request.destroy(new Error("the node does not answer")));
      request.on("upgrade", (_, socket, head) => resolve(new Link(socket, head)));
      request.on("response", (response) => {
        let body = "";
        response.on("data", (chunk) => (body = (body + new TextDecoder().decode(chunk)).slice(0, 4096)));
        response.on("close", () => reject(new Error(`the node answered ${response.statusCode}: ${parseObject(body)?.detail ?? body.trim()}`)));
      });
      request.end();
    });
  }

  private async serve(url: string, link: Link, greeted: (node: string) => void): Promise<void> {
    let id = "";
    try {
      for (let idle = 0; ; ) {
        const frame = await link.receive();
        if (frame.type === "ping") {
          link.send({ type: "pong" });
          if (!id) greeted((id = frame.node ?? ""));
          if (!this.links.has(id) && !link.left) this.links.set(id, link);
          if (this.stopping || this.links.get(id) !== link) link.leave();
          const nodes = (frame.nodes ?? []).filter((node) => node.address).map((node) => [`${new URL(url).protocol}//${node.address}`, node.id] as const);
          link.listed = nodes.map(([address]) => address);
          for (const node of nodes) this.start(...node);
          idle = frame.current ? 0 : idle + 1;
          if (idle === 5) console.error(`writ: ${url} sends no tasks, because this version is not current: run "writ deploy"`);
        } else if (frame.type === "tasks") {
          if (frame.announce) await new Promise<void>((flushed) => link.send({ type: "started" }, flushed));
          link.send({ type: "results", results: (frame.tasks ?? []).map(this.runTask) });
        } else if (frame.type === "bye") {
          if (link.left) return;
          throw new Error(frame.reason);
        }
      }
    } finally {
      if (this.links.get(id) === link) this.links.delete(id);
      link.close();
    }
  }
}

function concat(parts: Uint8Array[]): Uint8Array {
  const whole = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}

/** The frames of one connection. */
class Link {
  left = false;
  /** The URLs of the nodes in the latest ping. */
  listed: string[] = [];
  private chunks: Uint8Array[];
  private size: number;
  private failure?: Error;
  private wake?: () => void;

  constructor(private readonly socket: Socket, head: Uint8Array) {
    [this.chunks, this.size] = [[new Uint8Array(head)], head.length];
    socket.setNoDelay(true);
    socket.setTimeout(MAX_SILENCE_MS, () => socket.destroy(new Error("the node is silent")));
    socket.on("data", (chunk) => {
      this.chunks.push(chunk);
      this.size += chunk.length;
      this.wake?.();
    });
    socket.on("error", (error) => (this.failure ??= error));
    socket.on("close", () => {
      this.failure ??= new Error("the node closed the connection");
      this.wake?.();
    });
  }

  close(): void {
    this.socket.destroy();
  }

  leave(): void {
    if (!this.left) this.send({ type: "leave" });
    this.left = true;
  }

  async receive(): Promise<Frame> {
    const prefix = await this.read(8);
    const sizes = new DataView(prefix.buffer, prefix.byteOffset);
    const headerSize = sizes.getUint32(0), size = headerSize + sizes.getUint32(4);
    if (size > MAX_FRAME) throw new Error("the node sent an oversized frame");
    const frame = await this.read(size);
    return JSON.parse(new TextDecoder().decode(frame.subarray(0, headerSize)), (name, value: unknown) => {
      if (!SPANS.has(name) || !Array.isArray(value)) return value;
      const [offset, length] = value as [number, number];
      return frame.subarray(headerSize + offset, headerSize + offset + length);
    }) as Frame;
  }

  send(frame: object, flushed?: () => void): void {
    const payloads: Uint8Array[] = [];
    let size = 0;
    const header = new TextEncoder().encode(JSON.stringify(frame, (_, value: unknown) => {
      if (!(value instanceof Uint8Array)) return value;
      payloads.push(value);
      size += value.length;
      return [size - value.length, value.length];
    }));
    const sizes = new DataView(new ArrayBuffer(8));
    sizes.setUint32(0, header.length);
    sizes.setUint32(4, size);
    this.socket.write(concat([new Uint8Array(sizes.buffer), header, ...payloads]), flushed);
  }

  private async read(size: number): Promise<Uint8Array> {
    while (this.size < size) {
      if (this.failure) throw this.failure;
      await new Promise<void>((resolve) => (this.wake = resolve));
    }
    const all = this.chunks.length > 1 ? concat(this.chunks) : this.chunks[0] ?? EMPTY;
    [this.chunks, this.size] = [[all.subarray(size)], this.size - size];
    return all.subarray(0, size);
  }
}
