import { entityHash } from "./hash.js";

// A node that has not answered yet, or has failed, gets one call after each pause. The pauses double.
const MIN_PAUSE_MS = 5000;
const MAX_PAUSE_MS = 600000;
const MAX_RANGES = 65536;

/** Learns from responses which of the configured nodes leads an entity. That is only a hint: every node accepts every call. */
export class Leaders {
  private readonly nodes: { name?: string; avoidedUntil: number; pauseMs: number }[];
  private readonly leaders = new Map<number, string>();
  private tenant = "";
  private ranges = 0;

  constructor(nodes: number) {
    this.nodes = Array.from({ length: nodes }, () => ({ avoidedUntil: 0, pauseMs: MIN_PAUSE_MS }));
  }

  /** Returns the hash range of an entity, which is given as kind/id. */
  rangeOf(entity: string): number {
    const slash = entity.indexOf("/");
    return Number((entityHash(this.tenant, entity.slice(0, slash), entity.slice(slash + 1)) * BigInt(this.ranges)) >> BigInt(64));
  }

  /** Returns the index of the leader, or else that of a node whose name is not known yet. */
  choose(range: number): number | undefined {
    const leader = this.leaders.get(range), now = performance.now();
    const named = (name?: string) => this.nodes.find((node) => node.name === name && node.avoidedUntil <= now);
    const node = leader && (named(leader) ?? named(undefined));
    if (!node) return undefined;
    node.pauseMs = Math.min(2 * node.pauseMs, MAX_PAUSE_MS);
    node.avoidedUntil = now + node.pauseMs;
    return this.nodes.indexOf(node);
  }

  /** Reads the header Writ-Route, which a node of version 0.5.0 does not send. */
  learn(index: number, range: number, route: string | null): void {
    const [, name, leader, escaped, count] = /^(\S+) (\S+) (\S+) (\d+)/.exec(route ?? "") ?? [];
    if (!name || !leader || !escaped) return;
    const tenant = decodeURIComponent(escaped), ranges = Math.min(Number(count), MAX_RANGES);
    this.nodes[index] = { name, avoidedUntil: 0, pauseMs: 0 };
    if (tenant === this.tenant && ranges === this.ranges) this.leaders.set(range, leader);
    else this.leaders.clear();
    this.tenant = tenant;
    this.ranges = ranges;
  }

  /** Stops preferring a node until a response names it as a leader again. */
  forget(index: number): void {
    for (const [range, name] of this.leaders) if (name === this.nodes[index]?.name) this.leaders.delete(range);
  }

  avoid(index: number): void {
    this.forget(index);
    const pauseMs = Math.max(this.nodes[index]?.pauseMs ?? 0, MIN_PAUSE_MS);
    this.nodes[index] = { ...this.nodes[index], pauseMs, avoidedUntil: performance.now() + pauseMs };
  }
}
