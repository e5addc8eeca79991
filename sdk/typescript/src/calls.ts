/**
 * Holds the calls of sink functions, from their start until a node has committed their results. A call with a ticket
 * outlives its connection, so that another node can take it over. Until then it is an orphan.
 */
import type { RunCall } from "./functions.js";
import type { Limits } from "./limits.js";
import { type Frame, Link, encodeFrame } from "./link.js";
import type { RawCall, Result } from "./protocol.js";

// An orphan's function is told that it is unwanted after the first time, and its result is dropped after the second.
const ORPHAN_MS = 29_000, KEEP_MS = 600_000;
const MAX_KEPT_BYTES = 256 << 20, KEPT_OVERHEAD = 4 << 10;
// A larger reply waits here until its node fetches it.
const LARGE_REPLY = 16 << 10;
// A node reads no more orphans of one worker.
const MAX_ORPHANS = 1024;
const MAX_DENIED = 8192;
const FULL: Result = { not_yet: { pause: 1e6, reason: "WORKER_FULL", message: "the worker takes no more calls", full: true } };

type Lane = Pick<RawCall, "sink" | "id" | "tenant" | "source">;
type State = "running" | "replied" | "declined" | "failed";
type Orphan = Lane & { ticket: string; stamp: string; attempt: number; state: State };
interface Owner { link: Link; number: number }
interface Status { keeps: boolean; running: number; elsewhere: Record<string, number> }

interface Call {
  ticket: string;
  readonly key: string;
  readonly stamp: string;
  readonly attempt: number;
  readonly lane: Lane;
  readonly inDoubt: boolean;
  /** The node that has started it. */
  readonly origin: string;
  readonly timesOutAt: number;
  readonly notice: AbortController;
  fence: number;
  /** When it has got its result, or lost its owner. */
  idleSince: number;
  owner?: Owner | undefined;
  result?: Result;
  /** Ends the wait of an orphan. */
  expiry?: ReturnType<typeof setTimeout>;
}

function replyBytes({ result }: Call): number {
  return result?.reply?.length ?? 0;
}

function stateOf({ result }: Call): State {
  if (!result) return "running";
  if (result.reply) return "replied";
  return result.error === undefined ? "declined" : "failed";
}

export class Calls {
  private readonly running = new Set<Call>();
  private readonly orphans = new Set<Call>(); // the latest is last
  private readonly byTicket = new Map<string, Call>();
  private readonly byOwner = new Map<Link, Map<number, Call>>();
  /** The latest tickets that were claimed in vain. A call that still arrives with one must not run. */
  private readonly denied = new Set<string>();
  private bytes = 0;
  private closed = false;

  constructor(private readonly run: RunCall, readonly limits: Limits) {}

  begin(link: Link, origin: string, raw: RawCall, takesCalls: boolean): void {
    const { number, sink, id, tenant, source, key, stamp = "", attempt = 1, ticket = "", in_doubt: inDoubt = false } = raw;
    const timesOutAt = performance.now() + raw.timeout / 1000;
    const call: Call = { ticket, key, stamp, attempt, lane: { sink, id, tenant, source }, inDoubt, origin, timesOutAt, notice: new AbortController(), fence: 0, idleSince: 0 };
    this.running.add(call);
    if (ticket) this.byTicket.set(ticket, call);
    this.setOwner(call, { link, number });
    const giveBack = takesCalls && !this.denied.has(ticket) && this.limits.take(link, raw);
    if (!giveBack) {
      this.end(call, FULL);
      return;
    }
    raw.unwanted = call.notice.signal;
    Link.flush();
    void this.run(raw).then((result) => {
      giveBack();
      this.end(call, result);
    });
  }

  /** Gives a call to a node, unless a later leader has claimed it. With an equal fence, its owner is back. */
  claim(link: Link, { number = 0, ticket = "", fence = 0 }: Frame): void {
    const call = this.byTicket.get(ticket);
    if (!call && ticket) this.deny(ticket);
    if (!call || fence < call.fence || (fence === call.fence && call.owner)) {
      link.send(encodeFrame({ type: "gone", number }));
      return;
    }
    this.setOwner(call, { link, number });
    call.fence = fence;
    const timeout = Math.max(0, Math.round((call.timesOutAt - performance.now()) * 1000));
    link.send(encodeFrame({ type: "claimed", number, held: { timeout, in_doubt: call.inDoubt } }));
    this.offer(call);
  }

  /** Handles the frames "unwanted", "fetch" and "release", and returns whether their sender still owns the call. */
  obey(link: Link, { type, number = 0 }: Frame): boolean {
    const call = this.byOwner.get(link)?.get(number);
    if (!call) return false;
    if (type === "release") this.orphan(call);
    else if (type === "fetch") this.offer(call, true);
    else call.notice.abort();
    return type !== "release";
  }

  committed(link: Link, numbers: number[]): void {
    for (const number of numbers) {
      const call = this.byOwner.get(link)?.get(number);
      if (call?.result) this.forget(call);
    }
  }

  /** Tells an orphan that it is unwanted, and forgets it if not even its success is needed. */
  dismiss({ ticket = "", forget }: Frame): void {
    const call = this.byTicket.get(ticket);
    if (!call || call.owner) return;
    if (!call.result) call.notice.abort();
    if (!forget) return;
    this.byTicket.delete(ticket);
    call.ticket = "";
    this.orphan(call);
  }

  /** Reports whether a stopping worker must stay. patient is true in the first 40 seconds of its stop. */
  holds(patient: boolean, connected: boolean): boolean {
    const now = performance.now();
    return [...this.running, ...this.byTicket.values()].some((call) => {
      if (!call.result) return now < call.timesOutAt && (patient || call.owner !== undefined || !call.notice.signal.aborted);
      return stateOf(call) !== "failed" && (patient || (connected && now - call.idleSince < ORPHAN_MS));
    });
  }

  /** Is called when a connection has ended. */
  detach(link: Link): void {
    for (const call of this.byOwner.get(link)?.values() ?? []) this.orphan(call);
    this.byOwner.delete(link);
    this.limits.detach(link);
  }

  /** Is called when the worker has stopped. */
  close(): void {
    this.closed = true;
    for (const call of this.orphans) this.expire(call);
  }

  /** Describes the calls that a connection does not own. */
  status(link: Link, node: string, reachesAll: boolean): Status {
    const others = [...this.running].filter(({ owner }) => owner?.link !== link), elsewhere = new Map<string, number>();
    for (const { ticket, origin, lane: { sink } } of others) {
      if (ticket && origin === node) elsewhere.set(sink, (elsewhere.get(sink) ?? 0) + 1);
    }
    return { keeps: reachesAll && this.bytes <= MAX_KEPT_BYTES / 2, running: others.length, elsewhere: Object.fromEntries(elsewhere) };
  }

  /** Describes the latest orphans. */
  latestOrphans(): Orphan[] {
    const latest = [...this.orphans].slice(-MAX_ORPHANS);
    return latest.map((call) => ({ ...call.lane, ticket: call.ticket, stamp: call.stamp, attempt: call.attempt, state: stateOf(call) }));
  }

  private deny(ticket: string): void {
    const [oldest = ""] = this.denied.add(ticket);
    if (this.denied.size > MAX_DENIED) this.denied.delete(oldest);
  }

  private end(call: Call, result: Result): void {
    const stopped = call.ticket && call.notice.signal.aborted && !result.reply; // the next owner does not know of the notice
    call.result = stopped ? { error: "it has stopped, because its call was given up" } : result;
    call.idleSince = performance.now();
    this.running.delete(call);
    this.bytes += replyBytes(call) + KEPT_OVERHEAD;
    if (call.owner) this.offer(call);
    else this.orphan(call);
  }

  /** Tells a call's owner of its result. */
  private offer(call: Call, fetched = false): void {
    const { owner, result } = call;
    if (!owner || !result) return;
    if (call.ticket && replyBytes(call) > LARGE_REPLY && !fetched) {
      owner.link.send(encodeFrame({ type: "ready", number: owner.number, size: replyBytes(call) }));
      return;
    }
    owner.link.post(encodeFrame({ type: "return", return: { number: owner.number, result } }));
    if (!call.ticket || this.bytes > MAX_KEPT_BYTES) this.forget(call);
  }

  private orphan(call: Call): void {
    this.setOwner(call, undefined);
    if (!call.ticket || this.closed) {
      this.expire(call);
    } else if (call.result && this.bytes > MAX_KEPT_BYTES) {
      console.error(`writ: a result for the sink ${call.lane.sink} is dropped, because too many wait for a node (key ${call.key})`);
      this.forget(call);
    } else {
      this.orphans.add(call);
      call.idleSince = performance.now();
      call.expiry = setTimeout(() => this.expire(call), call.result ? KEEP_MS : ORPHAN_MS);
      (call.expiry as unknown as { unref?(): void }).unref?.();
    }
  }

  private expire(call: Call): void {
    const state = stateOf(call);
    if (call.ticket && call.result && state !== "failed") {
      console.error(`writ: no node has confirmed the result of the sink ${call.lane.sink} for the key ${call.key} (${state})`);
    }
    if (call.result) this.forget(call);
    else call.notice.abort();
  }

  private forget(call: Call): void {
    this.setOwner(call, undefined);
    this.byTicket.delete(call.ticket);
    this.bytes -= replyBytes(call) + KEPT_OVERHEAD;
  }

  private setOwner(call: Call, owner: Owner | undefined): void {
    clearTimeout(call.expiry);
    this.orphans.delete(call);
    if (call.owner) this.byOwner.get(call.owner.link)?.delete(call.owner.number);
    call.owner = owner;
    if (owner) this.byOwner.set(owner.link, (this.byOwner.get(owner.link) ?? new Map<number, Call>()).set(owner.number, call));
  }
}
