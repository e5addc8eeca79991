/** Changes to tables, in the order of their keys. */
import { EMPTY, type Entry, type Packed, compare } from "./protocol.js";

/** A change to a table. Without a value, the entry is deleted. */
export interface Change { table: string; key: Uint8Array; value?: Packed | undefined }

/** Returns the index of the first entry whose key is not below key. The entries must be sorted. */
export function search(entries: readonly Entry[], key: Uint8Array): number {
  let low = 0;
  for (let high = entries.length; low < high; ) {
    const middle = (low + high) >>> 1;
    if (compare(entries[middle]?.key ?? EMPTY, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The latest change to each key. */
export class Changes {
  private readonly tables = new Map<string, Change[]>();

  add(change: Change): void {
    const changes = this.tables.get(change.table) ?? [];
    const at = search(changes, change.key), old = changes[at];
    changes.splice(at, old && compare(old.key, change.key) === 0 ? 1 : 0, change);
    this.tables.set(change.table, changes);
  }

  /** Is like add, but a deletion leaves nothing behind. */
  apply(change: Change): void {
    if (change.value) return this.add(change);
    const changes = this.tables.get(change.table) ?? [], at = search(changes, change.key), old = changes[at];
    if (old && compare(old.key, change.key) === 0) changes.splice(at, 1);
  }

  of(table: string): Change[] {
    return this.tables.get(table) ?? [];
  }

  /** Returns the first change whose key is not below from. */
  first(table: string, from: Uint8Array): Change | undefined {
    const changes = this.of(table);
    return changes[search(changes, from)];
  }

  /** Returns the last change whose key is below to. */
  last(table: string, to: Uint8Array): Change | undefined {
    const changes = this.of(table);
    return changes[search(changes, to) - 1];
  }
}
