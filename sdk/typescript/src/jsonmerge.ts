/** Applies a handler's changes to a stored text, so that whatever the schema does not know stays. */
import { type IsTag, Pairing, append, isOtherVariant, isRelated } from "./jsonpairs.js";
import { type Members, type Path, entriesOf, isEqual, isMembers, partOf, textOf } from "./jsontext.js";

/** Returns a stored object after the schema's renames and removals. */
export type Rules = (stored: Members, read: Members, path: Path) => Members;

/** A place in a value, as it is stored and as it was read. */
export interface Part {
  readonly stored: unknown;
  readonly read: unknown;
  readonly path: Path;
  /** Only a container whose two forms differ has parts. */
  readonly parts?: ReadonlyMap<string | number, Part>;
  /** The stored elements that reading has left out. */
  readonly skipped?: readonly [number, unknown][];
  /** Those of them in whose place another element was read. */
  readonly shadowed?: readonly Part[];
}

/** Matches the parts of a stored tree with what reading has made of them. */
export function aligned(stored: unknown, read: unknown, rules: Rules, path: Path = []): Part {
  if (isEqual(stored, read)) return { stored, read, path };
  const parts = new Map<string | number, Part>();
  if (isMembers(stored) && isMembers(read)) {
    const kept = rules(stored, read, path);
    for (const [key, item] of entriesOf(read)) {
      if (partOf(kept, key) !== undefined) parts.set(key, aligned(kept[key], item, rules, [...path, key]));
    }
    return { stored: kept, read, path, parts };
  }
  if (!Array.isArray(stored) || !Array.isArray(read)) return { stored, read, path };
  const pairs = sources(stored, read), taken = new Set(pairs.values());
  for (const [index, old] of [...pairs].sort(([a], [b]) => a - b)) parts.set(index, aligned(stored[old], read[index], rules, [...path, index]));
  const skipped = [...stored.entries()].filter(([old]) => !taken.has(old));
  const shadowed = skipped.filter(([old]) => old < read.length).map(([old, item]) => aligned(item, read[old], rules, [...path, old]));
  return { stored, read, path, parts, skipped, shadowed };
}

/** Returns the index of the stored element by that of the read one. A schema may sort or filter an array. */
function sources(stored: unknown[], read: unknown[]): Map<number, number> {
  const agreed = [...read.keys()].filter((i) => stored.length === read.length && agrees(stored[i], read[i])).map((i): [number, number] => [i, i]);
  if (agreed.length === read.length) return new Map(agreed);
  const known = new Set(read.flatMap((item) => entriesOf(item).map(([key]) => key)));
  const views = stored.map((item) => (isMembers(item) ? Object.fromEntries(entriesOf(item).filter(([key]) => known.has(key))) : item));
  const { pairs } = new Pairing(views, read, agreed, () => false), taken = new Set(pairs.values());
  const olds = [...stored.keys()].filter((old) => !taken.has(old)), news = [...read.keys()].filter((index) => !pairs.has(index));
  if (olds.length === news.length) for (const [position, index] of news.entries()) pairs.set(index, olds[position] as number);
  return pairs;
}

function agrees(stored: unknown, read: unknown): boolean {
  if (Array.isArray(stored) && Array.isArray(read)) return stored.length === read.length && stored.every((item, i) => agrees(item, read[i]));
  if (!isMembers(stored) || !isMembers(read)) return isEqual(stored, read);
  return entriesOf(stored).every(([key, item]) => partOf(read, key) === undefined || agrees(item, read[key]));
}

function ownUnknownKeys({ stored, read, path }: Part): Path[] {
  return isMembers(stored) ? Object.keys(stored).filter((key) => partOf(read, key) === undefined).map((key) => [...path, key]) : [];
}

/** Yields the stored keys that reading has dropped, outside the given parts. */
export function* unknownKeys(part: Part, except?: ReadonlySet<Part>): Generator<Path, void, undefined> {
  if (!part.parts || except?.has(part)) return;
  yield* ownUnknownKeys(part);
  for (const inner of [...part.parts.values(), ...(part.shadowed ?? [])]) yield* unknownKeys(inner, except);
}

/** Builds the tree to store. It has the stored parts wherever the new value agrees with the one that was read. */
export class Merger {
  private readonly origins = new Map<unknown, Part>();
  private readonly used = new Set<Part>();
  private readonly replaced: Part[] = [];

  constructor(private readonly isTag: IsTag) {}

  /** Makes the objects of a reading known, so that they keep their stored parts wherever they are now. */
  add(part: Part, copies: ReadonlyMap<unknown, unknown>): void {
    if (copies.has(part.read)) this.origins.set(copies.get(part.read), part);
    for (const inner of part.parts?.values() ?? []) this.add(inner, copies);
  }

  /** Returns an unknown key of an object that was replaced, and not only removed or moved. */
  lostKey(): Path | undefined {
    for (const part of this.replaced) for (const path of unknownKeys(part, this.used)) return path;
    return undefined;
  }

  /** Returns the tree for a value that has taken the place of old. A key that the handler has removed is undefined in it. */
  merge(old: Part | undefined, value: unknown): unknown {
    const part = this.source(old, value);
    if (old && part !== old && value !== null) this.replaced.push(old);
    if (part) this.used.add(part);
    if (part && !part.parts && isEqual(part.read, value)) {
      return isMembers(value) || Array.isArray(value) ? (isEqual(part.stored, value) ? value : part.stored) : part.stored; // equal objects may differ in their order
    }
    if (Array.isArray(value)) return part?.parts ? this.array(part, value) : Array.from(value, (item) => this.merge(undefined, item));
    if (!isMembers(value)) return value;
    return part?.parts ? this.object(part, value) : Object.fromEntries(entriesOf(value).map(([key, item]) => [key, this.merge(undefined, item)]));
  }

  /** Returns the part of which a value is a later version. */
  private source(old: Part | undefined, value: unknown): Part | undefined {
    const origin = this.origins.get(value);
    if (origin) return origin.parts && isOtherVariant(origin.read, value, this.isTag) ? undefined : origin;
    if (!old?.parts) return old && isEqual(old.read, value) ? old : undefined;
    if (!isMembers(value) || !isMembers(old.read) || ownUnknownKeys(old).length > 0) return isRelated(old.read, value, this.isTag) ? old : undefined;
    // It may be a map that has lost most of its entries.
    const left = entriesOf(old.read).filter(([key]) => partOf(value, key) !== undefined);
    return left.length === 0 || isRelated(Object.fromEntries(left), value, this.isTag) ? old : undefined;
  }

  private object({ stored, read, parts }: Part, value: Members): Members {
    const merged = new Map<string | number, unknown>(), has = (object: unknown, key: string | number) => partOf(object, key) !== undefined;
    const entries = entriesOf(value), readKeys = Object.keys(read as Members);
    const isInOrder = readKeys.filter((key) => has(value, key)).every((key, i) => entries[i]?.[0] === key);
    for (const key of isInOrder ? Object.keys(stored as Members) : []) merged.set(key, undefined);
    for (const [key, item] of entries) {
      const isImplied = !has(stored, key) && has(read, key) && isEqual(partOf(read, key), item); // a default
      if (!isImplied) merged.set(key, this.merge(parts?.get(key), item));
    }
    for (const [key, item] of entriesOf(stored)) if (!has(read, key) && !has(value, key)) merged.set(key, item);
    for (const key of readKeys) if (has(read, key) && !has(value, key)) merged.set(key, undefined);
    return Object.fromEntries(merged);
  }

  private array({ read, parts = new Map(), skipped = [], shadowed = [] }: Part, value: unknown[]): unknown[] {
    const olds = read as unknown[], indexes = new Map(Array.from(parts, ([index, part]) => [part, index as number])), known: [number, number][] = [];
    for (const [index, item] of value.entries()) {
      const origin = this.origins.get(item);
      if (origin) known.push([index, indexes.get(origin) ?? -1]);
    }
    const pairing = new Pairing(olds, value, known, this.isTag);
    const isAtRisk = (index: number) => parts.has(index) && !unknownKeys(parts.get(index) as Part).next().done;
    for (const old of pairing.replaced(isAtRisk)) this.replaced.push(parts.get(old) as Part);
    const unsure = doubtful(parts, new Set(pairing.pairs.values()));
    const merged = Array.from(value, (item, index) => {
      const old = pairing.pairs.get(index) ?? -1;
      return this.merge(unsure.has(old) ? undefined : parts.get(old), item);
    });
    // A change drops the skipped elements, or an array whose elements expire would grow forever.
    if (isEqual(olds, value)) for (const [index, item] of skipped) merged.splice(index, 0, item);
    else if (value.length > 0) for (const part of shadowed) this.replaced.push(part);
    return merged;
  }
}

/** Returns the scalars in an array that read as equal but are stored differently, if only some of them are kept. */
function doubtful(parts: ReadonlyMap<string | number, Part>, kept: ReadonlySet<string | number>): Set<string | number> {
  const equals = new Map<string, (string | number)[]>();
  for (const [index, { read }] of parts) if (!isMembers(read) && !Array.isArray(read)) append(equals, textOf(read), index);
  const reduced = [...equals.values()].filter((group) => group.some((index) => !kept.has(index)));
  return new Set(reduced.filter((group) => new Set(group.map((index) => textOf(parts.get(index)?.stored))).size > 1).flat());
}

/** Returns a tree with the keys that only whole has. With given, it adds none that given has, or that were removed. */
export function completed(tree: unknown, whole: unknown, given?: unknown): unknown {
  const inner = (key: string | number, item: unknown) => completed(item, partOf(whole, key), given && (partOf(given, key) ?? {}));
  if (Array.isArray(tree) && Array.isArray(whole) && tree.length === whole.length) return tree.map((item, index) => inner(index, item));
  if (!isMembers(tree) || !isMembers(whole)) return tree;
  const isWanted = (key: string | number) => (given ? !Object.prototype.hasOwnProperty.call(tree, key) && partOf(given, key) === undefined : partOf(tree, key) === undefined);
  return Object.fromEntries([...entriesOf(tree).map(([key, item]) => [key, inner(key, item)]), ...entriesOf(whole).filter(([key]) => isWanted(key))]);
}
