/** Keeps one connection to each node. */
import type { Calls } from "./calls.js";
import type { Cluster } from "./cluster.js";
import { dial, hedge, suspect } from "./dial.js";
import { parseObject } from "./json.js";
import { type Frame, Link, encodeFrame } from "./link.js";
import { load, sleep, type TlsOptions } from "./node.js";
import { authorization } from "./token.js";

const CONNECT_PATIENCE_MS = 5000;
const MAX_SILENCE_MS = 15_000, CATCH_UP_MS = 100;
// These limit the search for nodes behind a load balancer: its longest pause, and the connections of one round.
const MAX_SEARCH_PAUSE_MS = 8000, MAX_SEARCH_DIALS = 8;
// A stopping worker tries for this long to deliver its results while it has no node.
const STOP_MS = 40_000;
// A new connection waits this long for the first result of a token function.
const TOKEN_MS = 1000;
const TICK_MS = 100;

/** A node's connection, and what its latest ping has said. nodes maps URLs to ids. */
interface View { link: Link; current: boolean; nodes: Map<string, string> }

export class Connections {
  private stopping = false;
  private stoppedAt = 0;
  private finished = false;
  private searchPauseMs = 1000;
  private searchAt = 0;
  private searches = 0;
  private readonly loops = new Map<string, Promise<void>>(); // by URL, or by the number of a search
  private readonly views = new Map<string, View>(); // by node id

  constructor(
    private readonly cluster: Cluster, private readonly path: string, private readonly tls: () => TlsOptions,
    private readonly work: (frame: Frame, link: Link) => Promise<Uint8Array>, private readonly calls: Calls,
  ) {
    for (const url of cluster.nodes) this.spawn(url, () => this.keep(url, "", url));
  }

  get ready(): boolean {
    return this.views.size > 0 && !this.stopping && [...this.views.values()].every(({ current }) => current) && this.missing() === 0;
  }

  /** Takes no more work. The connections stay, and are renewed, while a call or a result is wanted. */
  async stop(): Promise<void> {
    this.stopping = true;
    this.stoppedAt = performance.now();
    while (this.needsNodes() || this.views.size > 0) {
      if (this.needsNodes()) this.search();
      await sleep(TICK_MS);
    }
    this.finished = true;
    await Promise.all(this.loops.values());
    this.calls.close();
  }

  /** Dials the configured addresses again while a node is missing, because one may be a load balancer. Call it often. */
  search(): void {
    const missing = this.missing(), now = performance.now();
    if (missing === 0) [this.searchPauseMs, this.searchAt] = [1000, now + 1000];
    if (now < this.searchAt) return;
    this.searchPauseMs = Math.min(this.searchPauseMs + 1000, MAX_SEARCH_PAUSE_MS);
    this.searchAt = now + this.searchPauseMs;
    for (let i = Math.min(missing + this.views.size, MAX_SEARCH_DIALS); i > 0; i--) {
      const url = this.cluster.nodes[++this.searches % this.cluster.nodes.length] ?? "";
      this.spawn(String(this.searches), () => this.serve(url, url, () => undefined).catch(() => undefined)); // keep reports the missing node
    }
  }

  private needsNodes(): boolean {
    return !this.stopping || this.calls.holds(performance.now() < this.stoppedAt + STOP_MS, this.views.size > 0);
  }

  private missing(): number {
    return new Set([...this.views.values()].flatMap(({ nodes }) => [...nodes.values()]).filter((id) => !this.views.has(id))).size;
  }

  private spawn(name: string, loop: () => Promise<void>): void {
    if (!this.loops.has(name) && !this.finished) this.loops.set(name, loop().finally(() => this.loops.delete(name)));
  }

  /** Reconnects to a node for as long as it is configured or listed, unless another address reaches it. */
  private async keep(url: string, id: string, seed: string): Promise<void> {
    const wanted = () => this.cluster.nodes.includes(url) || this.views.size === 0 || [...this.views.values()].some(({ nodes }) => nodes.has(url));
    for (let pauseMs = 50, reported = ""; !this.finished && wanted(); pauseMs = Math.min(2 * pauseMs, 1000)) {
      try {
        if (!this.views.has(id) && this.needsNodes()) {
          await this.serve(url, seed, ({ node = "" }) => {
            [id, reported, pauseMs] = [node, "", 50];
          });
        }
      } catch (error) {
        const problem = (error instanceof Error && error.message) || String(error);
        if (problem !== reported && !this.stopping) console.error(`writ: no connection to ${url}, retrying: ${problem}`);
        reported = problem;
      }
      await sleep(this.needsNodes() ? pauseMs : TICK_MS);
    }
  }

  /** Connects to a node that was learned of through the configured address seed. */
  private async connect(url: string, seed: string, leaving: boolean, token: string): Promise<Link> {
    this.cluster.checkPrivate(url);
    const http = load(url.startsWith("https:") ? "https" : "http"), tls = url.startsWith("https:") ? load("tls") : undefined;
    const headers = { ...this.cluster.headers, ...authorization(token), Connection: "Upgrade", Upgrade: "writ-worker/1" };
    // Nodes behind a load balancer often have a certificate only for its name.
    const identity = tls && {
      checkServerIdentity: (host: string, certificate: object) => tls.checkServerIdentity(host, certificate) && tls.checkServerIdentity(new URL(seed).hostname, certificate),
    };
    const { hostname, port } = new URL(url), defaultPort = tls ? 443 : 80;
    const connection = await hedge(CONNECT_PATIENCE_MS, () => !this.finished, () => dial(hostname, Number(port) || defaultPort, tls && { ...this.tls(), ...identity }));
    return new Promise((resolve, reject) => {
      const request = http.request(url + this.path + (leaving ? "&leaving=1" : ""), { headers, createConnection: () => connection, defaultPort });
      const silence = setTimeout(() => {
        suspect(connection.remoteAddress, connection.remotePort);
        request.destroy(new Error("the node does not answer"));
      }, CONNECT_PATIENCE_MS);
      connection.on("close", () => clearTimeout(silence));
      request.on("error", reject);
      request.on("upgrade", (_, socket, head) => {
        clearTimeout(silence);
        socket.setTimeout(MAX_SILENCE_MS);
        socket.on("timeout", () => { // after a pause of this process, the timer fires before the waiting frames are read
          const read = socket.bytesRead;
          void sleep(CATCH_UP_MS).then(() => socket.bytesRead === read && socket.destroy(new Error("the node is silent")));
        });
        resolve(new Link(socket, socket, head));
      });
      request.on("response", (response) => {
        let body = "";
        response.on("data", (chunk) => (body = (body + new TextDecoder().decode(chunk)).slice(0, 4096)));
        response.on("close", () => reject(new Error(`the node answered ${response.statusCode}: ${parseObject(body)?.detail ?? body.trim()}`)));
      });
      request.end();
    });
  }

  private async serve(url: string, seed: string, greeted: (ping: Frame) => void): Promise<void> {
    const { tokens } = this.cluster;
    if (tokens.due) await tokens.refresh(TOKEN_MS);
    if (tokens.absence) throw new Error(tokens.absence);
    let token = tokens.value;
    const takesCalls = !this.stopping, link = await this.connect(url, seed, !takesCalls, token);
    let id = "", reports = false, refusal = "";
    const status = () => this.calls.status(link, id, this.missing() === 0);
    const report = () => {
      if (!id) return;
      const room = reports && this.calls.limits.frame(link);
      if (room) link.report(room);
      if (tokens.latest() !== token) {
        token = tokens.value;
        link.send(encodeFrame({ type: "renew", token }));
      }
      if (this.views.get(id)?.link !== link) link.report({ type: "leave" });
      else if (this.stopping) link.report({ type: "leave", stay: this.needsNodes() });
    };
    const ticks = setInterval(report, TICK_MS);
    this.calls.limits.attach(link, report);
    try {
      for (let idle = 0; ; ) {
        const frame = await link.receive();
        if (frame.done) this.calls.committed(link, frame.done);
        if (frame.type === "ping") {
          reports = frame.reports === true;
          if (frame.reason && frame.reason !== refusal) console.error(`writ: ${url} does not accept the new token yet: ${frame.reason}`);
          refusal = frame.reason ?? "";
          const first = !id;
          id = frame.node ?? "";
          if (first) greeted(frame);
          const nodes = new Map((frame.nodes ?? []).filter((node) => node.address).map((node) => [`${new URL(url).protocol}//${node.address}`, node.id]));
          if (first ? !this.views.has(id) : this.views.get(id)?.link === link) this.views.set(id, { link, current: frame.current === true, nodes });
          report();
          link.send(encodeFrame({ type: "pong", status: { ...status(), orphans: this.calls.latestOrphans() } }));
          for (const [address, node] of nodes) this.spawn(address, () => this.keep(address, node, seed));
          idle = frame.current ? 0 : idle + 1;
          if (idle === 2 && !this.stopping) console.error(`writ: ${url} sends no tasks, because this version is not current: run "writ deploy"`);
        } else if (frame.type === "tasks") {
          link.send(await this.work(frame, link));
        } else if (frame.type === "call" && frame.call) {
          this.calls.begin(link, id, frame.call, takesCalls);
        } else if (frame.type === "claim") {
          if (this.views.get(id)?.link === link) this.calls.claim(link, frame);
          else link.send(encodeFrame({ type: "gone", number: frame.number })); // a duplicate is about to close
        } else if (frame.type === "unwanted" || frame.type === "fetch" || frame.type === "release") {
          if (!this.calls.obey(link, frame)) link.send(encodeFrame({ type: "gone", number: frame.number, status: status() }));
        } else if (frame.type === "dismiss") {
          this.calls.dismiss(frame);
        } else if (frame.type === "bye") {
          if (link.leaving) return;
          throw new Error(frame.reason);
        }
      }
    } finally {
      clearInterval(ticks);
      if (this.views.get(id)?.link === link) this.views.delete(id);
      link.close();
      this.calls.detach(link);
    }
  }
}
