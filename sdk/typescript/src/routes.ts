/** Knows which address leads each entity, and which addresses to avoid. */
import type { JsonObject } from "./json.js";
import { MAX_NAMES, entityHash } from "./xxhash.js";

// Retries skip an address for this long after it has failed.
const AVOID_MS = 1000;
// An address that leaves all attempts unanswered for this long is avoided until one ends. A lost machine never answers.
const SILENCE_MS = 500;
// Lookups are at least this far apart. Each opens a connection, so that it can reveal a balancer. Therefore they also wait
// for this many calls, unless an attempt has failed. A client that makes only a few calls asks nobody.
const LOOKUP_PAUSE_MS = 1000, LOOKUP_CALLS = 100;
// An address is not asked for this long while its lookup runs, or after it has refused one, as a node of 0.13.0 does.
const LONG_PAUSE_MS = 30_000;
// An address counts as a balancer for this long after its name has changed. Its node may only have been replaced.
const BALANCER_MS = 300_000;

class Address {
  /** The name under which it has last answered a lookup. */
  name = "";
  balancerUntil = -Infinity;
  nextLookup = -Infinity;
  /** When it has last failed. It is infinite if the address has answered since. */
  failedAt = Infinity;
  /** When the first attempt began since one has ended. */
  waitingSince = Infinity;
}

/** Identifies addresses by their position in the client's list. A wrong guess is harmless: the node forwards it. */
export class Routes {
  private readonly addresses: Address[];
  private tenant = "";
  /** The leader of each of the equally wide hash ranges. */
  private leaders: string[] = [];
  /** The calls since the last lookups. */
  private calls = 0;
  private nextLookup: number;
  private turn = 0;

  constructor(addresses: number) {
    this.addresses = Array.from({ length: addresses }, () => new Address());
    this.nextLookup = addresses > 1 ? -Infinity : Infinity;
  }

  /** Returns the address of an entity's leader, if that is known. */
  leader(kind: string, id: string): number | undefined {
    const { leaders, tenant } = this;
    this.calls++;
    if (leaders.length === 0 || tenant.length + kind.length + id.length > MAX_NAMES) return undefined;
    const leader = leaders[Number((entityHash(tenant, kind, id) * BigInt(leaders.length)) >> 64n)];
    const index = leader ? this.addresses.findIndex(({ name, balancerUntil }) => name === leader && balancerUntil < performance.now()) : -1;
    return index < 0 ? undefined : index;
  }

  /**
   * Returns the first address from start on that is not avoided, or else start. A retry gives the address that it leaves.
   * It skips only recent failures, so that it can reach every node.
   */
  pick(start: number, leaving?: number): number {
    const now = performance.now(), count = this.addresses.length, avoidedSince = leaving === undefined ? -Infinity : now - AVOID_MS;
    for (let i = start; i < start + count; i++) {
      const { failedAt, waitingSince } = this.at(i % count), hasFailed = avoidedSince < failedAt && failedAt < Infinity;
      if (!hasFailed && waitingSince >= now - SILENCE_MS && i % count !== leaving) return i % count;
    }
    return start % count;
  }

  beginWait(index: number, now: number): void {
    this.at(index).waitingSince = Math.min(this.at(index).waitingSince, now);
  }

  endWait(index: number): void {
    this.at(index).waitingSince = Infinity;
  }

  answered(index: number): void {
    this.at(index).failedAt = Infinity;
  }

  /** Makes new calls avoid an address until it answers a lookup or another call. */
  failed(index: number): void {
    this.at(index).failedAt = performance.now();
    this.calls = LOOKUP_CALLS;
  }

  /** Drops the leaders after a failed attempt, because they may name a node that is cut off from the others. */
  forget(): void {
    this.leaders = [];
    this.calls = LOOKUP_CALLS;
  }

  get wantsLookups(): boolean {
    return this.calls >= LOOKUP_CALLS && performance.now() >= this.nextLookup;
  }

  /** Returns the addresses to ask now: those that are unknown or down, and one of the others in turn. */
  beginLookups(): number[] {
    const now = performance.now(), free = [...this.addresses.keys()].filter((i) => this.at(i).nextLookup <= now);
    const known = free.filter((i) => this.at(i).name && this.at(i).failedAt === Infinity), chosen = known[++this.turn % known.length];
    const due = free.filter((i) => i === chosen || !known.includes(i));
    for (const i of due) this.at(i).nextLookup = now + LONG_PAUSE_MS;
    this.calls = 0;
    this.nextLookup = now + LOOKUP_PAUSE_MS;
    return due;
  }

  /** Takes a lookup without an answer, or with a refusal that may pass. The next lookups repeat it. */
  lookupFailed(index: number): void {
    this.at(index).nextLookup = -Infinity;
  }

  /** Takes the answer to a lookup. One without routes is from an older node, or from a proxy. */
  learn(index: number, { node: name, tenant, leaders }: JsonObject): void {
    const address = this.at(index), now = performance.now();
    address.failedAt = address.waitingSince = Infinity;
    if (!name || typeof name !== "string" || typeof tenant !== "string" || !Array.isArray(leaders)) return;
    if (address.name && address.name !== name) address.balancerUntil = now + BALANCER_MS;
    address.name = name;
    address.nextLookup = now;
    // A node that is cut off knows few leaders, and must not erase what the others have said.
    const former = this.leaders.length === leaders.length ? this.leaders : [];
    this.leaders = leaders.map((leader, i) => String(leader || (former[i] ?? "")));
    this.tenant = tenant;
  }

  private at(index: number): Address {
    return this.addresses[index] as Address;
  }
}
