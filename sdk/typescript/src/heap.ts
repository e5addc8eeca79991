/** A priority queue, whose first item is the least by an order. */
export class Heap<T> {
  private readonly items: T[] = [];

  constructor(private readonly order: (a: T, b: T) => number) {}

  get first(): T | undefined {
    return this.items[0];
  }

  push(item: T): void {
    for (let at = this.items.push(item) - 1; at > 0 && this.lift(at); ) at = (at - 1) >>> 1;
  }

  /** Removes the first item. */
  shift(): void {
    const { items } = this, last = items.pop();
    if (last === undefined || items.length === 0) return;
    items[0] = last;
    for (let child = 1; child < items.length; child = 2 * child + 1) {
      if (child + 1 < items.length && this.order(items[child + 1] as T, items[child] as T) < 0) child++;
      if (!this.lift(child)) return;
    }
  }

  /** Swaps an item with its parent if it comes first, and reports whether it does. */
  private lift(at: number): boolean {
    const up = (at - 1) >>> 1, item = this.items[at] as T, parent = this.items[up] as T;
    if (this.order(item, parent) >= 0) return false;
    [this.items[up], this.items[at]] = [item, parent];
    return true;
  }
}
