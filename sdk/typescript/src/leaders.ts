import { entityHash } from "./hash.js";

// For this long after a node has failed, it is not preferred as a leader.
const AVOID_MS = 30000;
const MAX_RANGES = 65536;

/** Learns from responses which of the configured nodes leads an entity. That is only a hint: every node accepts every call. */
export class Leaders {
  private readonly nodes: { name?: string; avoidedUntil: number }[];
  private readonly leaders = new Map<number, string>();
  private tenant = "";
  private ranges = 0;

  constructor(nodes: number) {
    this.nodes = Array.from({ length: nodes }, () => ({ avoidedUntil: 0 }));
  }

  /** Returns the hash range of an entity, which is given as kind/id. */
  rangeOf(entity: string): number {
    const slash = entity.indexOf("/");
    return Number((entityHash(this.tenant, entity.slice(0, slash), entity.slice(slash + 1)) * BigInt(this.ranges)) >> BigInt(64));
  }

  /** Returns the index of the leader, or else that of a node whose name is not known yet. */
  choose(range: number): number | undefined {
    const leader = this.leaders.get(range), now = performance.now();
    if (!leader) return undefined;
    return [leader, undefined].map((name) => this.nodes.findIndex((node) => node.name === name && node.avoidedUntil <= now)).find((index) => index >= 0);
  }

  /** Reads the header Writ-Route, which a node of version 0.5.0 does not send. */
  learn(index: number, range: number, route: string | null): void {
    const [, name, leader, escaped, count] = /^(\S+) (\S+) (\S+) (\d+)/.exec(route ?? "") ?? [];
    if (!name || !leader || !escaped) return this.avoid(index);
    const tenant = decodeURIComponent(escaped), ranges = Math.min(Number(count), MAX_RANGES);
    this.nodes[index] = { avoidedUntil: 0, ...this.nodes[index], name };
    if (tenant === this.tenant && ranges === this.ranges) this.leaders.set(range, leader);
    else this.leaders.clear();
    this.tenant = tenant;
    this.ranges = ranges;
  }

  avoid(index: number): void {
    this.nodes[index] = { avoidedUntil: performance.now() + AVOID_MS };
  }
}
