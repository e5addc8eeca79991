/**
 * Applies a handler's changes to a stored text. An object that was read keeps what the schema does not show.
 *
 * A write merges three trees: the stored one, the value as it was read, and the new value. Wherever the last two agree
 * within an object that was read, the first stays. Such an object is known by its identity or its mark, and never by its
 * content or position: a new bank account must not inherit "verified" from the one that it replaces.
 */
import type { IsMap } from "./jsonmaps.js";
import { type IsTag, Pairing, append, hasOtherId, idsOf, isOtherVariant, isRelated } from "./jsonpairs.js";
import type { Part } from "./jsonparts.js";
import { Digits, type Members, type Path, allContainers, entriesOf, isContainer, isEqual, isMembers, partOf, textOf } from "./jsontext.js";
import { markOf, namedKeys } from "./marks.js";
import { isPlain } from "./values.js";

/** Who has given a field its value: a handler's own code, the sender of a message, or a call of replace. */
export type Source = "handler" | "message" | "replace";

/** What a value keeps of the stored one in its place. */
enum Keeps {
  Nothing,
  /** Unknown keys and digits. */
  Unseen,
  /** Also omitted keys, and values that were read as others. */
  All,
}

/** What is known about a write. */
export interface Write {
  readonly value: unknown;
  /** The state or table entry with the value. */
  readonly holder: unknown;
  readonly isTag: IsTag;
  /** What came with messages. */
  readonly received: ReadonlySet<unknown>;
  /** Reports whether the value equals the whole one that was stored in the field. */
  readonly isEqual: () => boolean;
}

/** A text that the handler has read. */
export interface Reading {
  readonly root: Part;
  readonly read: unknown;
  /** The arrays and objects of read, by the copies that the handler has got. */
  readonly copies: ReadonlyMap<unknown, unknown>;
  readonly isMap: IsMap;
}

/** The surroundings of a value. */
interface Scope {
  /** For a scalar, an array or a map. */
  readonly keeps: Keeps;
  /** What directly contains the old and the new value. */
  readonly old?: unknown;
  readonly next?: unknown;
  /** Whether something around it has its place only by resemblance. */
  readonly isGuessed?: boolean;
  /** Whether it was given to replace. */
  readonly isNamed?: boolean | undefined;
}

const NEW: Scope = { keeps: Keeps.Nothing };
const ROOTS: Record<Source, Scope> = { handler: { keeps: Keeps.All }, message: NEW, replace: { keeps: Keeps.Unseen, isNamed: true } };

const has = (object: unknown, key: string | number) => partOf(object, key) !== undefined;

function once<T>(make: () => T): () => T {
  let made: [T] | undefined;
  return () => (made ??= [make()])[0];
}

/** Builds the tree to store, and finds out what that loses. */
export class Merger {
  /** The place of a stored number whose digits a new object has rounded. */
  lostDigits?: Path;
  /** The place of an array that has lost some of several different members that read as equal. */
  lostMember?: Path;
  private readonly reads = new Map<unknown, unknown>();
  private readonly parts = new Map<unknown, Part>();
  private readonly readings = new Map<Part, Reading>();
  private readonly staying: ((object: unknown) => boolean)[] = [];
  /** The changed copies that stand beside an unchanged one. */
  private readonly duplicates = new Set<unknown>();
  private readonly used = new Set<Part>();
  /** They are lost with all that they contain. */
  private readonly replaced: Part[] = [];
  /** Only their own keys are lost. The value says whether the new object resembles them. */
  private readonly displaced = new Map<Part, boolean>();
  private firstOverwritten?: Part;
  private readonly idCounts = [new Map<unknown, Map<string, number>>(), new Map<unknown, Map<string, number>>()] as const;
  private readonly inside = once(() => allContainers(this.write.value));
  private readonly outside = once(() => allContainers(this.write.holder, this.write.value));
  /** The parts whose objects are now in another field. */
  private readonly movedOut = once(() => new Set(Array.from(this.outside(), (value) => this.partOf(value))));
  private readonly isWholeEqual = once(() => this.write.isEqual());
  private readonly hasEqualText = once(() => isEqual(this.allReads()[0], this.write.value));
  private readonly allReads = once(() => Array.from(this.readings.keys(), ({ read }) => read));

  constructor(private readonly write: Write) {}

  /**
   * Makes the objects of a reading known, so that they keep their stored parts wherever they are now. stays reports
   * whether one of them remains stored in another state or table entry.
   */
  add(reading: Reading, stays: (object: unknown) => boolean = () => false): void {
    this.staying.push((object) => reading.copies.has(object) && stays(object));
    this.readings.set(reading.root, reading);
    reading.copies.forEach((read, copy) => this.reads.set(copy, read));
    if (isContainer(reading.read)) this.addPart(reading.root, reading.read);
  }

  /** Returns the tree to store in the place of old. A key that the handler has removed is undefined in it. */
  merged(old: Part | undefined, source: Source = "handler"): unknown {
    return this.merge(old, this.write.value, ROOTS[source]);
  }

  /** Returns an unknown key of an object that was replaced, and not only removed or moved. */
  lostKey(onlyToSimilar = false): Path | undefined {
    const displaced = [...this.displaced].filter(([part, isSimilar]) => (isSimilar || !onlyToSimilar) && !this.isKept(part)).map(([part]) => part);
    return [...displaced, ...(onlyToSimilar ? [] : this.dropped())].find((part) => part.ownUnknownKey())?.ownUnknownKey();
  }

  /** Returns the place of a value that was read as another, and that a new object has overwritten. */
  overwritten(): Path | undefined {
    return (this.firstOverwritten ?? this.dropped().find((part) => part.isMisread))?.path;
  }

  private addPart(part: Part, read: Members | unknown[]): void {
    this.parts.set(read, part);
    const visit = (item: unknown, key: string | number) => {
      if (!isContainer(item)) return;
      const inner = part.at(key);
      if (inner) this.addPart(inner, item);
    };
    if (Array.isArray(read)) read.forEach(visit);
    else for (const key of Object.keys(read)) visit(read[key], key);
  }

  private partOf(value: unknown): Part | undefined {
    return this.parts.get(this.reads.get(value) ?? value);
  }

  private isKept(part: Part): boolean {
    return this.used.has(part) || this.movedOut().has(part);
  }

  private dropped(): Part[] {
    return this.replaced.flatMap((part) => [...part.hiding((inner) => this.isKept(inner))]);
  }

  /** Returns the tree for a value that has taken the place of old. */
  private merge(old: Part | undefined, value: unknown, scope: Scope): unknown {
    if (isContainer(value)) return this.container(old, this.origin(value), value, scope);
    if (old && isEqual(old.read, value)) {
      if (scope.keeps === Keeps.All || (scope.keeps === Keeps.Unseen && !old.isMisread)) return old.stored;
      if (old.isRounded) this.lostDigits ??= old.path;
    }
    if (old && !isContainer(old.read)) this.overwrite(old, scope);
    else if (old && value !== null) this.replaced.push(old);
    return value;
  }

  private overwrite(old: Part, { keeps, isNamed }: Scope): void {
    if (keeps < Keeps.All && !isNamed && old.isMisread) this.firstOverwritten ??= old;
  }

  private container(old: Part | undefined, origin: Part | undefined, value: Members | unknown[], outer: Scope): unknown {
    if (origin && (old ?? origin) === origin && !outer.isNamed && isUntouched(origin, value)) return origin.stored;
    let part = origin ?? (old && this.maySucceed(old, value) ? old : undefined);
    const scope = origin ? this.scopeOfOrigin(origin, value, outer) : part ? this.scopeOfSuccessor(part, value, outer) : NEW;
    if (old?.hides && part !== old) this.replaced.push(old);
    if (part && scope.keeps > Keeps.Nothing) this.used.add(part);
    if (part && !part.hasParts) { // reading has made it from something else
      if (scope.keeps === Keeps.All && isEqual(part.read, value)) return part.stored;
      this.overwrite(part, scope);
      part = undefined;
    }
    if (Array.isArray(value)) this.noteDuplicates(value);
    else if (part?.hides && this.isCollection(part, value)) this.noteDuplicates(Object.values(value));
    if (Array.isArray(value)) return part ? this.array(part, value, scope) : Array.from(value, (item) => this.merge(undefined, item, NEW));
    return part ? this.object(part, value, scope) : Object.fromEntries(entriesOf(value).map(([key, item]) => [key, this.merge(undefined, item, NEW)]));
  }

  /** Returns the part that was read as a value, or as the object of which that is a marked copy. */
  private origin(value: object): Part | undefined {
    const own = this.partOf(value), original = own ? undefined : markOf(value)?.origin, part = own ?? (original && this.partOf(original));
    if (!part || isOtherVariant(part.read, value, this.write.isTag)) return undefined;
    return own || !(this.duplicates.has(value) || hasOtherId(part.read, value) || this.isPresent(original)) ? part : undefined;
  }

  /** Finds the changed copies in an array or map that also has an unchanged one, which stands for the original. */
  private noteDuplicates(items: readonly unknown[]): void {
    const unchanged = new Set<Part>(), changed = new Map<unknown, Part>();
    for (const item of items) {
      const part = isMembers(item) && markOf(item) && !this.reads.has(item) ? this.origin(item) : undefined;
      if (part && isEqual(part.read, item) && namedKeys(item as object).size === 0) unchanged.add(part);
      else if (part) changed.set(item, part);
    }
    for (const [item, part] of changed) if (unchanged.has(part)) this.duplicates.add(item);
  }

  private isPresent(original: unknown): boolean {
    return this.inside().has(original) || this.outside().has(original) || this.staying.some((stays) => stays(original));
  }

  /** Reports whether a new container has the sort of the one in its place, so that their parts correspond. */
  private maySucceed({ read, stored }: Part, value: object): boolean {
    return isContainer(read) && !isEqual(stored, read) && !isOtherVariant(read, value, this.write.isTag) && !hasOtherId(read, value);
  }

  /** Reports whether a value is an array or map that the handler has made, and not an object. */
  private isCollection(old: Part, value: object): boolean {
    return !this.write.received.has(value) && (Array.isArray(value) || this.readings.get(old.root)?.isMap(old) === true);
  }

  private scopeOfOrigin(origin: Part, next: object, { isNamed }: Scope): Scope {
    return isNamed && this.isCollection(origin, next) ? { keeps: Keeps.Unseen, old: origin.read, next, isNamed } : { keeps: Keeps.All, old: origin.read, next };
  }

  /** Decides what a container keeps that was not read, but has the place of one that was. */
  private scopeOfSuccessor(old: Part, next: object, outer: Scope): Scope {
    const isElement = Array.isArray(outer.next), isTwin = this.hasSameId(old, next, outer);
    let keeps = Keeps.Nothing;
    if (outer.keeps > keeps && this.isCollection(old, next) && (!old.ownUnknownKey() || this.resembles(old, next))) {
      keeps = isElement && isRewritten(old.read, next) ? Keeps.Unseen : outer.keeps;
    }
    if (keeps === Keeps.Nothing && (isTwin || this.isEqualWhole(old))) keeps = Keeps.Unseen;
    if (keeps === Keeps.Nothing && old.hides && isMembers(next)) this.displace(old, next);
    return { keeps, old: old.read, next, isGuessed: !isTwin && (outer.isGuessed === true || isElement), isNamed: outer.isNamed };
  }

  /** If only spellings are at stake, a comparison without the schema is enough. */
  private isEqualWhole(old: Part): boolean {
    return old.hides ? this.isWholeEqual() : this.hasEqualText();
  }

  private displace(old: Part, next: Members): void {
    const isSimilar = this.resembles(old, next);
    if (old.ownUnknownKey()) this.displaced.set(old, isSimilar);
    // A changed copy has removed the keys that it lacks.
    for (const part of isSimilar ? [] : old.hidingParts()) if (!has(next, part.key)) this.replaced.push(part);
  }

  private resembles(old: Part, next: object): boolean {
    if (!isMembers(old.read) || old.ownUnknownKey()) return isRelated(old.read, next, this.write.isTag);
    // It may be a map that has lost most of its entries.
    const left = entriesOf(old.read).filter(([key]) => has(next, key));
    return left.length === 0 || isRelated(Object.fromEntries(left), next, this.write.isTag);
  }

  /** Reports whether two objects have an id that none beside them has. If their place is guessed, none may have it. */
  private hasSameId({ read, stored }: Part, next: object, scope: Scope): boolean {
    const own = idsOf(read, (key) => has(stored, key)), isGuessed = scope.isGuessed === true;
    const isUnique = (id: string) => (isGuessed ? [this.allReads(), this.write.value] : [scope.old, scope.next]).every((tree) => this.countId(id, tree, isGuessed) <= 1);
    return own.length > 0 && idsOf(next).some((id) => own.includes(id) && isUnique(id));
  }

  private countId(id: string, tree: unknown, atAnyDepth: boolean): number {
    const cache = this.idCounts[atAnyDepth ? 1 : 0];
    let counts = cache.get(tree);
    if (!counts) {
      cache.set(tree, (counts = new Map<string, number>()));
      for (const item of atAnyDepth ? allContainers(tree) : entriesOf(tree).map(([, inner]) => inner)) {
        for (const found of idsOf(item)) counts.set(found, (counts.get(found) ?? 0) + 1);
      }
    }
    return counts.get(id) ?? 0;
  }

  private object(part: Part, value: Members, scope: Scope): Members {
    const stored = part.stored as Members, read = part.read as Members, merged = new Map<string | number, unknown>();
    const entries = entriesOf(value), readKeys = Object.keys(read), named = namedKeys(value);
    const isInOrder = scope.keeps > Keeps.Nothing && readKeys.filter((key) => has(value, key)).every((key, i) => entries[i]?.[0] === key);
    for (const key of isInOrder ? Object.keys(stored) : []) if (has(value, key) || !has(read, key)) merged.set(key, undefined);
    for (const [key, item] of entries) {
      const old = part.at(key), isNamed = named.has(String(key)), inner = isNamed ? { ...scope, keeps: Math.min(scope.keeps, Keeps.Unseen), isNamed } : scope;
      if (isNamed && old?.isRounded && old.read === item) merged.set(key, new Digits(textOf(item)));
      else if (old || inner.keeps < Keeps.All || !isEqual(partOf(read, key), item) || this.isBuilt(item)) merged.set(key, this.merge(old, item, inner));
    }
    for (const gone of part.hidingParts()) if (!has(value, gone.key) && gone.isMisread && scope.keeps < Keeps.All && !this.isCollection(part, value)) this.overwrite(gone, scope);
    for (const [key, item] of scope.keeps > Keeps.Nothing ? entriesOf(stored) : []) if (!has(read, key) && !has(value, key)) merged.set(key, item);
    for (const key of scope.keeps === Keeps.All ? readKeys : []) if (has(read, key) && !has(value, key)) merged.set(key, undefined);
    return Object.fromEntries(merged);
  }

  /** Reports whether a value has a new object, or an array from a message. Otherwise it may be a default. */
  private isBuilt(value: unknown): boolean {
    if (!isContainer(value)) return false;
    const isRead = this.reads.has(value) || (Array.isArray(value) ? !this.write.received.has(value) : !isPlain(value));
    return !isRead || entriesOf(value).some(([, item]) => this.isBuilt(item));
  }

  private array(part: Part, value: unknown[], scope: Scope): unknown[] {
    const origins = Array.from(value, (item) => (isContainer(item) ? this.origin(item) : undefined)), olds = this.places(part, value, origins, scope);
    const merged = origins.map((origin, i) => (origin ? this.container(undefined, origin, value[i] as Members, scope) : this.merge(olds.get(i), value[i], scope)));
    const { skipped = [], shadowed = [] } = part, atRisk = shadowed.filter((inner) => inner.unknownKey());
    // A change drops the skipped elements, or an array whose elements expire would grow forever.
    const keepsSkipped = skipped.length > 0 && scope.keeps >= (atRisk.length > 0 ? Keeps.Unseen : Keeps.All) && isEqual(part.read, value);
    if (keepsSkipped) for (const [index, item] of skipped) merged.splice(index, 0, item);
    else if (value.length > 0) for (const inner of atRisk) this.replaced.push(inner);
    return merged;
  }

  /** Returns the stored elements whose places the new ones have. It notes those that were replaced. */
  private places(part: Part, value: unknown[], origins: readonly (Part | undefined)[], scope: Scope): Map<number, Part | undefined> {
    const read = part.read as unknown[], known = new Map<number, number>(), left: number[] = [];
    if (origins.every(Boolean) || (!part.hides && (scope.keeps === Keeps.Nothing || isEqual(part.stored, read)))) return new Map();
    origins.forEach((origin, index) => (origin ? known.set(index, origin.parent === part ? (origin.key as number) : -1) : left.push(index)));
    if (read.length === value.length && part.hides && this.isWholeEqual()) {
      const taken = new Set(known.values());
      for (const index of left) if (!taken.has(index)) known.set(index, index);
    }
    const pairing = new Pairing(read, value, known, this.write.isTag, { isExact: part.hides }), mayWarn = scope.keeps < Keeps.All && !scope.isNamed;
    const isAtRisk = (index: number) => part.at(index)?.hides === true && (mayWarn || isContainer(read[index]));
    for (const old of part.hides ? pairing.replaced(isAtRisk) : []) this.replaced.push(part.at(old) as Part);
    const unsure = part.hides && scope.keeps === Keeps.All ? doubtful(part, new Set(pairing.pairs.values())) : new Set<number>();
    if ([...unsure].some((old) => part.at(old)?.isMisread)) this.lostMember ??= part.path;
    const partFor = (old = -1) => (unsure.has(old) ? undefined : part.at(old));
    return new Map(left.map((index) => [index, partFor(pairing.pairs.get(index))]));
  }
}

/** Reports whether an object of scalars is as it was read, and hides nothing. Most in a long array are. */
function isUntouched({ hides, read }: Part, value: Members | unknown[]): boolean {
  if (hides || Array.isArray(value) || value === read) return false;
  const keys = Object.keys(value), readKeys = Object.keys(read as Members);
  const isSame = (key: string, i: number) => key === readKeys[i] && value[key] === (read as Members)[key];
  return keys.length === readKeys.length && keys.every(isSame) && namedKeys(value).size === 0;
}

/** Reports whether an array has both lost and gained elements. It may then be a tuple that stands for another. */
function isRewritten(old: unknown, next: unknown): boolean {
  if (!Array.isArray(old) || !Array.isArray(next)) return false;
  const gains = new Map<string, number>();
  for (const [list, step] of [[old, -1], [next, 1]] as const) for (const text of list.map(textOf)) gains.set(text, (gains.get(text) ?? 0) + step);
  return [...gains.values()].some((gain) => gain < 0) && [...gains.values()].some((gain) => gain > 0);
}

/** Returns the scalars in an array that read as equal but are stored differently, if only some of them are kept. */
function doubtful(part: Part, kept: ReadonlySet<number>): Set<number> {
  const equals = new Map<string, number[]>();
  for (const [index, item] of (part.read as unknown[]).entries()) if (!isContainer(item) && part.at(index)) append(equals, textOf(item), index);
  const reduced = [...equals.values()].filter((group) => group.some((index) => kept.has(index)) && group.some((index) => !kept.has(index)));
  return new Set(reduced.filter((group) => new Set(group.map((index) => textOf(part.at(index)?.stored))).size > 1).flat());
}

/** Returns a tree with the keys that only whole has. With given, it adds none that given has, or that were removed. */
export function completed(tree: unknown, whole: unknown, given?: unknown): unknown {
  const inner = (key: string | number, item: unknown) => completed(item, partOf(whole, key), given && (partOf(given, key) ?? {}));
  if (Array.isArray(tree) && Array.isArray(whole) && tree.length === whole.length) return tree.map((item, index) => inner(index, item));
  if (!isMembers(tree) || !isMembers(whole)) return tree;
  const isWanted = (key: string | number) => (given ? !Object.hasOwn(tree, key) && partOf(given, key) === undefined : partOf(tree, key) === undefined);
  const wanted = Object.keys(whole).filter((key) => whole[key] !== undefined && isWanted(key));
  if (wanted.length === 0 && !Object.values(tree).some(isContainer)) return tree;
  return Object.fromEntries([...entriesOf(tree).map(([key, item]) => [key, inner(key, item)]), ...wanted.map((key) => [key, whole[key]])]);
}
