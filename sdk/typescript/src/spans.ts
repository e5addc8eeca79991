/** Ranges of a table's keys: the pages that the node has sent, and the ranges that are known to be empty. */
import { EMPTY, type Page, compare } from "./protocol.js";

/** Sorts after every key. */
export const END: Uint8Array = new Uint8Array(1026).fill(0xff);

/** Returns the smallest key after the given one. */
export function following(key: Uint8Array): Uint8Array {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}

/** Counts the sorted keys that are below a key, or with orEqual, not above it. */
function rank(keys: readonly Uint8Array[], key: Uint8Array, orEqual: boolean): number {
  let low = 0;
  for (let high = keys.length; low < high; ) {
    const middle = (low + high) >>> 1;
    if (compare(keys[middle] ?? EMPTY, key) < Number(orEqual)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Finds pages by bisection. They may overlap, and be in any order. */
export class Pages {
  private readonly pages: Page[] = [];
  private readonly starts: Uint8Array[] = [];

  constructor(pages: readonly Page[]) {
    for (const page of pages.toSorted((a, b) => compare(a.from ?? EMPTY, b.from ?? EMPTY))) {
      const last = this.pages.at(-1);
      if (last && compare(page.to ?? END, last.to ?? END) <= 0) continue; // it adds nothing
      this.pages.push(page);
      this.starts.push(page.from ?? EMPTY);
    }
  }

  /** Returns a page that covers the key. */
  at(key: Uint8Array): Page | undefined {
    const page = this.pages[rank(this.starts, key, true) - 1];
    return page && compare(key, page.to ?? END) < 0 ? page : undefined;
  }

  /** Returns a page that covers the keys just below to. */
  before(to: Uint8Array): Page | undefined {
    const page = this.pages[rank(this.starts, to, false) - 1];
    return page && compare(to, page.to ?? END) <= 0 ? page : undefined;
  }
}

/** Ranges without entries. Searches jump over them, instead of visiting each key that the handler has deleted. */
export class Gaps {
  /** The start and the end of each range, in order. */
  private readonly bounds: Uint8Array[] = [];

  add(from: Uint8Array, to: Uint8Array): void {
    const i = rank(this.bounds, from, false), j = rank(this.bounds, to, true);
    this.bounds.splice(i, j - i, ...(i % 2 ? [] : [from]), ...(j % 2 ? [] : [to]));
  }

  /** Notes that the key has an entry. */
  fill(key: Uint8Array): void {
    const i = rank(this.bounds, key, true);
    if (i % 2) this.bounds.splice(i, 0, key, following(key));
  }

  /** Moves the start of a search past the gap in which it lies. */
  after(from: Uint8Array): Uint8Array {
    const i = rank(this.bounds, from, true);
    return i % 2 ? this.bounds[i] ?? from : from;
  }

  /** Moves the end of a search below the gap in which it lies. */
  before(to: Uint8Array): Uint8Array {
    const i = rank(this.bounds, to, false);
    return i % 2 ? this.bounds[i - 1] ?? to : to;
  }
}
