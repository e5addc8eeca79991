/** Enforces the limits of a process's sink functions, and decides which node hears of a free place first. */
import type { Link } from "./link.js";
import type { RawCall } from "./protocol.js";

/** How many more calls of a function may start. */
export interface Places { kind: string; sink: string; request: string; free: number }

export class Limits {
  /** Refused nodes take turns. Otherwise the nearest node would get every place. */
  private readonly functions: { places: Places; refused: Set<Link> }[];
  /** seen is the number of a connection's latest call to a function with a limit. */
  private readonly links = new Map<Link, { seen: number; report: () => void }>();

  constructor(limits: Places[]) {
    this.functions = limits.map((places) => ({ places, refused: new Set() }));
  }

  /** Has report called when a connection's node should hear of a change. */
  attach(link: Link, report: () => void): void {
    this.links.set(link, { seen: 0, report });
  }

  detach(link: Link): void {
    this.links.delete(link);
    for (const { refused } of this.functions) refused.delete(link);
  }

  /** Takes a place for a call. It returns the function that gives the place back, or undefined if none is free. */
  take(link: Link, { source, sink, message, number }: RawCall): (() => void) | undefined {
    const limited = this.functions.find(({ places }) => places.kind === source.kind && places.sink === sink && places.request === message.type);
    if (!limited) return () => undefined;
    const { places, refused } = limited, caller = this.links.get(link), found = places.free > 0;
    if (caller) caller.seen = number;
    if (found) places.free--;
    else refused.add(link);
    for (const { report } of this.links.values()) report();
    if (!found) return undefined;
    return () => {
      places.free++;
      const [first] = refused;
      if (first) refused.delete(first);
      for (const next of first ? [first] : this.links.keys()) this.links.get(next)?.report(); // the others report at their next tick
    };
  }

  /** Returns the frame that tells a node of the free places, or undefined if no function has a limit. */
  frame(link: Link): { type: "room"; number: number; places: Places[] } | undefined {
    if (this.functions.length === 0) return undefined;
    return { type: "room", number: this.links.get(link)?.seen ?? 0, places: this.functions.map(({ places }) => places) };
  }
}
