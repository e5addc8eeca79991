/**
 * Holds the calls of sink functions, from their start until a node has committed their results. A call with a ticket
 * outlives its connection, so that another node can take it over. Until then it is an orphan.
 */
import type { RunCall } from "./functions.js";
import { Frame, Link, encodeFrame } from "./link.js";
import type { RawCall, Result } from "./protocol.js";

// An orphan's function is told that it is unwanted after the first time, and its result is dropped after the second.
const ORPHAN_MS = 29_000, KEEP_MS = 600_000;
const MAX_KEPT_BYTES = 256 << 20, KEPT_OVERHEAD = 4 << 10;
// A larger reply waits here until its node fetches it.
const LARGE_REPLY = 16 << 10;
const MAX_ORPHANS = 256;

type Lane = Pick<RawCall, "sink" | "id" | "tenant" | "source">;
interface Owner { link: Link; number: number }
interface Status { keeps: boolean; running: number; elsewhere: Record<string, number> }

interface Call {
  readonly ticket: string;
  readonly lane: Lane;
  readonly inDoubt: boolean;
  /** The node that has started it. */
  readonly origin: string;
  readonly timesOutAt: number;
  readonly notice: AbortController;
  fence: number;
  owner?: Owner;
  result?: Result;
  /** Ends the wait of an orphan. */
  expiry?: ReturnType<typeof setTimeout>;
}

function replyBytes({ result }: Call): number {
  return result?.reply?.length ?? 0;
}

export class Calls {
  private readonly running = new Set<Call>();
  private readonly orphans = new Set<Call>(); // the latest is last
  private readonly byTicket = new Map<string, Call>();
  private readonly byOwner = new Map<Link, Map<number, Call>>();
  private bytes = 0;

  constructor(private readonly run: RunCall) {}

  begin(link: Link, origin: string, raw: RawCall): void {
    const { number, sink, id, tenant, source, ticket = "", in_doubt: inDoubt = false } = raw;
    const timesOutAt = performance.now() + raw.timeout / 1000;
    const call: Call = { ticket, lane: { sink, id, tenant, source }, inDoubt, origin, timesOutAt, notice: new AbortController(), fence: 0 };
    this.running.add(call);
    if (ticket) this.byTicket.set(ticket, call);
    this.setOwner(call, { link, number });
    void this.run({ ...raw, unwanted: call.notice.signal }).then((result) => this.end(call, result));
  }

  /** Gives a call to a node, unless a later leader has claimed it. With an equal fence, its owner is back. */
  claim(link: Link, { number = 0, ticket = "", fence = 0 }: Frame): void {
    const call = this.byTicket.get(ticket);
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

  /** Is called when a connection has ended. */
  detach(link: Link): void {
    for (const call of this.byOwner.get(link)?.values() ?? []) this.orphan(call);
    this.byOwner.delete(link);
  }

  /** Is called when the worker has stopped. */
  close(): void {
    for (const call of this.orphans) this.expire(call);
  }

  /** Describes the calls that a connection does not own. */
  status(link: Link, node: string, reachesAll: boolean): Status {
    const others = [...this.running].filter(({ owner }) => owner?.link !== link), elsewhere = new Map<string, number>();
    for (const { ticket, origin, timesOutAt, lane: { sink } } of others) {
      if (ticket && origin === node && performance.now() < timesOutAt) elsewhere.set(sink, (elsewhere.get(sink) ?? 0) + 1);
    }
    return { keeps: reachesAll && this.bytes <= MAX_KEPT_BYTES / 2, running: others.length, elsewhere: Object.fromEntries(elsewhere) };
  }

  /** Returns the lanes of the latest orphans. */
  orphanedLanes(): Lane[] {
    return [...this.orphans].slice(-MAX_ORPHANS).map(({ lane }) => lane);
  }

  private end(call: Call, result: Result): void {
    const stopped = call.ticket && call.notice.signal.aborted && !result.reply; // the next owner does not know of the notice
    call.result = stopped ? { error: "it has stopped, because its call was given up" } : result;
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
    owner.link.send(encodeFrame({ type: "return", return: { number: owner.number, result } }));
    if (!call.ticket || this.bytes > MAX_KEPT_BYTES) this.forget(call);
  }

  private orphan(call: Call): void {
    this.setOwner(call, undefined);
    if (!call.ticket) {
      this.expire(call);
    } else if (call.result && this.bytes > MAX_KEPT_BYTES) {
      console.error(`writ: a result for the sink ${call.lane.sink} is dropped, because too many wait for a node`);
      this.forget(call);
    } else {
      this.orphans.add(call);
      call.expiry = setTimeout(() => this.expire(call), call.result ? KEEP_MS : ORPHAN_MS);
      (call.expiry as unknown as { unref?(): void }).unref?.();
    }
  }

  private expire(call: Call): void {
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
