/** Reads and writes a JSON field. A write stores only what has changed, and is refused if it would lose something. */
import { type IsMap, MapFinder, markHiding } from "./jsonmaps.js";
import { Merger, type Reading, type Source, completed } from "./jsonmerge.js";
import { type IsTag, append, isRelated, likeness } from "./jsonpairs.js";
import { Part } from "./jsonparts.js";
import {
  JsonError, type Key, NOT_FINITE, type Path, ROUNDED, addedKeys, allContainers, change, changedObject, containers, convertedValues, entriesOf, hides,
  isEmpty, isEqual, isMembers, isRounded, lostKeys, numberOf, parse, partOf, setAt, stringify, textAt, treeOf, withRaw,
} from "./jsontext.js";
import { markOf, namedKeys } from "./marks.js";
import { type Issue, type StandardSchema, type Verdict, concernsTag, expectations, pathOf, validatorOf } from "./standardschema.js";
import { copyOf, isDate, isPlain, orUndefined } from "./values.js";

/** Why a message is read. Only a stored one keeps the keys that its schema drops. Input is a client's command or query. */
export type Use = "stored" | "received" | "input";

/** What is written: a state or table entry, a client's input, a sink function's reply, or an unchecked text. */
export type Purpose = "any" | "state" | "input" | "result" | "draft";

/** A stored text that differs from the text of its value. */
export interface Original {
  readonly text: string;
  /** The same with the defaults that reading has generated. */
  readonly kept: string;
  /** The text of the value, if it has one. */
  readonly rewritten: string | undefined;
  readonly lostKey: Path | undefined;
  readonly rounded: readonly number[];
  /** It is not enumerable, so that a test's comparison finds two readings of one text equal. */
  readonly reading: Reading;
}

/** The text that was stored where a handler has put another message. */
export interface Replaced {
  readonly original: Original;
  /** Whether its unknown keys must not be lost. */
  readonly guarded: boolean;
}

/** A value that is written where texts were read. */
interface Change {
  readonly value: unknown;
  /** The text in its place. */
  readonly placed: Original | undefined;
  readonly source: Source;
  /** The texts whose unknown keys must not be lost. */
  readonly guarded: readonly Original[];
  readonly rounded: ReadonlySet<number>;
  readonly purpose: Purpose;
  readonly name: () => string;
}

/** The texts that a handler has read, because it can move a value into another message. */
export class Readings {
  readonly byText = new Map<JsonField, Map<string, Original[]>>();
  readonly rounded = new Set<number>();
  /** What came with messages. */
  readonly received = new Set<unknown>();
  /** Whether any of the texts has a key that its schema does not know. */
  hasUnknownKeys = false;
  private readonly all: Found[] = [];
  private readonly byContainer = new Map<unknown, Found[]>();
  /** The texts that hide something, by each of their objects. */
  private readonly byObject = new Map<unknown, Original>();
  private readonly entryOf = new Map<Original, string>();
  /** The texts that are still stored, by the names of their table entries. */
  private readonly unwritten = new Map<string, Original[]>();
  private indexed = 0;
  private hiding = 0;

  add(field: JsonField, original: Original, value: unknown): void {
    this.hasUnknownKeys ||= original.lostKey !== undefined;
    const texts = this.byText.get(field) ?? new Map<string, Original[]>();
    this.byText.set(field, texts);
    append(texts, original.text, original);
    this.all.push({ field, original, containers: containers(value) });
    if (original.reading.root.hides) this.hiding++;
    if (step.entry !== undefined) {
      this.entryOf.set(original, step.entry);
      append(this.unwritten, step.entry, original);
    }
    this.collectMessages();
  }

  /** Notes that the handler replaces or deletes a table entry. */
  overwrite(entry: string): void {
    this.unwritten.delete(entry);
  }

  /** Reports whether an object stays in the state or table entry that it was read from, while another is written. */
  isStoredElsewhere(original: Original, part: unknown): boolean {
    const entry = this.entryOf.get(original), state = step.turn?.state;
    return entry === undefined ? step.holder !== state && allContainers(state).has(part) : this.unwritten.get(entry)?.includes(original) === true;
  }

  /** Walks the handler's messages, which is needed only once a stored text differs from its value. */
  collectMessages(): void {
    for (const message of this.all.length > 0 ? step.messages?.splice(0) ?? [] : []) for (const part of allContainers(message)) this.received.add(part);
  }

  /** Returns the texts that were read as a value, or as one of which that may be a shallow copy. It may leave out own. */
  sharing(value: unknown, own: Original | undefined): Found[] {
    if (this.all.every(({ original }) => original === own)) return [];
    this.index();
    return containers(value).flatMap((part) => this.byContainer.get(part) ?? []);
  }

  /** Returns the further texts that hide something in an object that a value has at any depth, or has copied. */
  hidingIn(value: unknown, known: readonly Original[]): Original[] {
    if (this.hiding <= known.filter(({ reading }) => reading.root.hides).length) return [];
    this.index();
    const found = new Set(Array.from(allContainers(value), (part) => this.byObject.get(part) ?? this.byObject.get(markOf(part as object)?.origin)));
    for (const original of [undefined, ...known]) found.delete(original);
    return [...found] as Original[];
  }

  private index(): void {
    for (const found of this.all.slice(this.indexed)) {
      const { root, copies } = found.original.reading;
      for (const container of found.containers) append(this.byContainer, container, found);
      for (const copy of root.hides ? copies.keys() : []) this.byObject.set(copy, found.original);
    }
    this.indexed = this.all.length;
  }
}

interface Found {
  readonly field: JsonField;
  readonly original: Original;
  /** The value as it was read, and the objects directly in it. */
  readonly containers: readonly unknown[];
}

/** What the running handler has read and written. */
export const step: {
  /** It is undefined outside handlers. */
  turn?: { readonly promises: unknown[]; readonly state?: unknown } | undefined;
  /** It is undefined until the handler reads a text that differs from the text of its value. */
  readings?: Readings | undefined;
  /** What the fields of the messages in a state or table entry replace, while that is written. */
  replaced?: ReadonlyMap<object, ReadonlyMap<JsonField, Replaced>> | undefined;
  /** The name of the table entry that is being read. */
  entry?: string | undefined;
  /** The state or table entry that is being written. */
  holder?: unknown;
  /** The handler's messages that readings has not seen yet. */
  messages?: unknown[] | undefined;
  /** The values to which writing has added defaults, so that a reply and the state get the same ones. */
  completed?: Map<unknown, { given: string; text: string }> | undefined;
  /** Whether a default was filled in, so that another run may have another result. */
  generated?: boolean;
} = {};

/** Notes that the running handler gets a message, whose arrays and maps are then stored as they were sent. */
export function handedOver<T>(message: T): T {
  if (step.turn) (step.messages ??= []).push(message);
  step.readings?.collectMessages();
  return message;
}

const KEEP = "change its object in place or copy it with replace()";
const AMBIGUOUS = "has different stored members that the schema reads as equal, and it is unclear which of them this write removes: "
  + "declare those members, or store the list as it reads with replace(old, changes)";
const CHANGED = "would come back changed: give the value as its schema reads it";
/** Finds a year, a time of day or a Unix time. Such a default can be the same in many readings, and differ later. */
const TIME = /20\d\d|\d:\d\d|\d{9}/;
/** How often a default must repeat to count as a constant, because it may be a random choice between few values. */
const REPEATS = 20;
/** A small text is read more often, within these limits, because one of the choices may be rare. */
const MAX_REPEATS = 500, MAX_REPEATED_BYTES = 100_000;
const MAX_NAMES = 1000, MAX_CONSTANT_LENGTH = 1000;
/** Each key that may have been renamed, or may be a tag, costs another validation. */
const MAX_PROBES = 64;
const PROBE = "another value";

export class JsonField {
  private hasDefault = true; // until the schema has shown that it has none
  private readonly validate: (value: unknown) => Verdict;
  /** The text of a key's constant default by the key's name, or null if its default is generated. */
  private readonly constants = new Map<unknown, string | null>();
  /** The fields for which a client has been warned. */
  private readonly warned = new Set<string>();
  /** Those for which a worker has. */
  private readonly overwritten = new Set<string>();
  private readonly maps = new MapFinder((value) => this.judge([parseExact(stringify(value))]));

  constructor(number: number, private readonly schema: StandardSchema | undefined, private readonly removed: readonly string[] = []) {
    const validate = schema === undefined ? (value: unknown) => ({ value }) : validatorOf(schema, `the JSON field ${number}`);
    this.validate = (value) => {
      const count = step.turn?.promises.length ?? 0;
      try {
        return validate(value);
      } catch (error) {
        step.turn?.promises.splice(count); // zod makes promises if a schema throws, which is no mistake of the handler
        throw error;
      }
    };
  }

  /** Returns the value of a field that is not set. */
  absent(): unknown {
    const verdict = this.hasDefault ? orUndefined(() => this.validate(undefined)) : undefined;
    this.hasDefault = !verdict?.issues && verdict?.value !== undefined;
    if (!this.hasDefault) return undefined;
    const text = stringify(verdict?.value);
    step.generated ||= !isEmpty(text);
    return copyOf(orUndefined(() => this.load(text)) ?? verdict?.value); // loading adds the defaults within it
  }

  read(text: string, use: Use, required = false): { value: unknown; original?: Original } {
    if (text === "") return { value: this.absent() };
    const rounded: number[] = [];
    let value: unknown;
    try {
      value = this.load(text, rounded);
    } catch (error) {
      if (text.trim() !== "null" || (required && use === "input")) throw error;
      return { value: this.absent() }; // as for any other field
    }
    if (use === "input" && rounded.length > 0) stringify(value, new Set(rounded)); // it throws if the value has one of them
    const rewritten = rewrite(value, text, use);
    if (rewritten === text) return { value };
    const tree = treeOf(text), isHiding = hides(tree, value), copies = new Map<unknown, unknown>();
    const read = isHiding ? copyOf(value) : value; // a schema may return one object for several stored ones
    value = copyOf(read, copies); // it may have a default, which entities must not share
    const readings = step.turn ? (step.readings ??= new Readings()) : undefined;
    for (const number of rounded) readings?.rounded.add(number);
    const added = rewritten === undefined ? [] : addedKeys(tree, value);
    const lost = Array.from(isHiding ? lostKeys(tree, value) : [], (path) => textAt(tree, path) ?? ""), moved = new Set(lost.filter((item) => !isEmpty(item)));
    if (use !== "stored") {
      step.generated ||= added.some((key) => !isEmpty(key.text) && !moved.has(key.text));
      return { value };
    }
    const generated = this.generated(text, added, moved);
    for (const { path } of generated) setAt(tree, path, path.reduce(partOf, read));
    const longer = generated.length > 0 ? stringify(tree) : text, kept = longer === text || this.readsAs(longer, read) ? longer : text;
    const root = this.aligned(kept, kept === longer ? tree : treeOf(text), read), isMap: IsMap = this.schema ? this.maps.forValue() : () => true;
    markHiding(root, value, isMap);
    const original = { text, kept, rewritten, lostKey: root.unknownKey(), rounded } as Omit<Original, "reading"> as Original;
    Object.defineProperty(original, "reading", { value: { root, read, copies, isMap } });
    step.generated ||= generated.length > 0;
    readings?.add(this, original, value);
    return { value, original };
  }

  /** Returns the added keys that another reading may not repeat. A schema does not tell them from constants. */
  private generated(text: string, added: readonly Key[], moved: ReadonlySet<string>): Key[] {
    const readings: unknown[] = [], most = Math.max(REPEATS, Math.min(MAX_REPEATS, Math.floor(MAX_REPEATED_BYTES / text.length)));
    const repeats = (key: Key, n: number) => textAt((readings[n] ??= orUndefined(() => this.load(text))), key.path) === key.text;
    return added.filter((key) => {
      if (key.text === "[]" || key.text === "{}") return false;
      if (TIME.test(key.text)) return !moved.has(key.text);
      const name = key.path.at(-1), known = this.constants.get(name), hasRoom = known !== undefined || this.constants.size < MAX_NAMES;
      if (known === key.text) return false;
      let isConstant = known !== null;
      for (let n = known ? 1 : hasRoom ? most : REPEATS; n > 0 && isConstant; n--) isConstant = repeats(key, n);
      if (hasRoom) this.constants.set(name, isConstant ? key.text.slice(0, MAX_CONSTANT_LENGTH) : null);
      return !isConstant;
    });
  }

  /** Matches a text with its value, after applying the schema's renames and removedKeys to it. */
  private aligned(text: string, tree: unknown, value: unknown): Part {
    const probed = new Map<string, string | undefined>();
    const newName = (item: unknown, added: [string | number, unknown][], path: Path) => {
      let targets = added.filter(([, other]) => isEqual(item, other));
      if (targets.length === 0) { // an object or array may have unknown keys of its own
        targets = added.filter(([, other]) => (Array.isArray(item) ? Array.isArray(other) : isMembers(item) && isMembers(other)));
        targets.sort(([, a], [, b]) => likeness(item, b) - likeness(item, a));
      }
      const names = JSON.stringify([path.at(-1), ...targets.map(([name]) => name)]);
      if (targets.length > 0 && !probed.has(names) && probed.size < MAX_PROBES) { // a default may only happen to be equal
        const other = orUndefined(() => path.slice(0, -1).reduce(partOf, this.load(withProbe(text, path))));
        probed.set(names, targets.find(([name, target]) => !isEqual(partOf(other, name), target))?.[0].toString());
      }
      return probed.get(names);
    };
    return Part.aligned(tree, value, (stored, read, path) => {
      const kept: [string, unknown][] = [], added = new Map(entriesOf(read).filter(([name]) => partOf(stored, name) === undefined));
      for (const [key, item] of Object.entries(stored)) {
        const name = partOf(read, key) === undefined ? newName(item, [...added], [...path, key]) : key;
        if (name !== undefined || !this.isRemoved([...path, key])) kept.push([name ?? key, item]);
        added.delete(name ?? key);
      }
      return Object.fromEntries(kept);
    });
  }

  /** Finds the tags in a text by what the schema says about another value in their place. */
  private tagsIn(text: string): IsTag {
    const probed = new Map<string, boolean>();
    return (key, value) => {
      const path = probed.has(key) || probed.size === MAX_PROBES ? undefined : find(treeOf(text), key, value);
      if (path) {
        const issues = orUndefined(() => this.judge([parseExact(withProbe(text, path))]).issues) ?? [];
        const [, , issue] = [...expectations(issues)].find(([at]) => isSamePath(at, path)) ?? [];
        probed.set(key, issue !== undefined && concernsTag(issue));
      }
      return probed.get(key) === true;
    };
  }

  /** Returns the text of a value. name is that of the field, for a warning. */
  write(value: unknown, own: Original | undefined, over: Replaced | undefined, purpose: Purpose, name: () => string, source: Source = "handler"): string {
    if (purpose === "draft") return orUndefined(() => stringify(value)) ?? "null";
    if (!own && !step.readings) return this.dump(value, stringify(value), purpose, name);
    const originals = [...new Set([...(own ? [own] : []), ...this.moved(value, own)])], isStored = purpose === "state" || !step.turn;
    const guarded = [...(isStored ? originals : []), ...(over?.guarded ? [over.original] : [])], placed = own ?? over?.original;
    const intact = source === "handler" ? [...new Set([...originals, placed])].find((original) => original && this.isIntact(value, original)) : undefined;
    if (intact) {
      const path = unknownKey(guarded.filter(({ text }) => text !== intact.text), intact.kept);
      if (!path) return intact.kept;
      if (intact === placed) throw loss(path); // its message has replaced another
    }
    const rounded = new Set([...originals.flatMap((original) => original.rounded), ...(step.readings?.rounded ?? [])]);
    // A reply or an event gets no unknown keys of a value from which it was only derived.
    const sources = originals.filter((original) => isStored || original === own || isValueOf(original, value) || this.readsAs(original.kept, value));
    const known = [...new Set(placed ? [placed, ...sources] : sources)], others = (isStored && step.readings?.hidingIn(value, known)) || [];
    const changed = { value, placed, source, guarded, rounded, purpose, name };
    const merged = this.merge(changed, [...known, ...others]) ?? (others.length > 0 ? this.merge(changed, known) : undefined);
    if (merged !== undefined) return merged;
    const given = stringify(value, rounded), path = unknownKey(guarded, given);
    if (path) throw loss(path);
    return this.dump(value, given, purpose, name);
  }

  /** Returns the texts of the read values that share an object with a value. */
  private moved(value: unknown, own: Original | undefined): Original[] {
    const found = step.readings?.sharing(value, own) ?? [];
    return found.filter(({ field, original }) => field.schema === this.schema || isValueOf(original, value)).map(({ original }) => original);
  }

  /** Returns a stored text with the changes of a value, or undefined if no such text reads as that value. */
  private merge(changed: Change, originals: readonly Original[]): string | undefined {
    const { value, placed, source } = changed, [first] = originals;
    if (!first) return undefined;
    const { root, read, isMap } = first.reading, isTag = this.tagsIn(first.kept), received = step.readings?.received ?? new Set();
    const isWholeEqual = () => placed !== undefined && (isEqual(read, value) || orUndefined(() => isEqual(read, this.load(stringify(value)))) === true);
    const merger = new Merger({ value, holder: step.holder, isTag, received, isEqual: isWholeEqual });
    const roots = new Map<string, Reading>(); // a table's entry may have been read twice
    for (const original of originals) {
      const { kept, rewritten, reading } = original;
      const key = originals.length > 1 ? `${kept} ${rewritten}` : "", earlier = roots.get(key) ?? reading;
      roots.set(key, earlier);
      merger.add({ ...reading, root: earlier.root }, (part) => step.holder !== undefined && step.readings?.isStoredElsewhere(original, part) === true);
    }
    // An array or a map may have been copied from another field.
    const hasPlace = placed || (isMembers(value) ? isRelated(read, value, isTag) && isMap(root) : isEqual(read, value));
    const merged = orUndefined(() => merger.merged(hasPlace ? root : undefined, source));
    if (merged === undefined) return undefined; // the value contains itself
    this.checkLosses(merger, changed, () => isRelated(read, value, isTag));
    const text = this.textOf(merged, changed);
    return text !== undefined && isEqual(merged, root.stored) && text === stringify(treeOf(first.kept)) ? first.kept : text;
  }

  /** Refuses to lose a key, a member or digits. Where the replaced text is still stored elsewhere, the objects must be similar too. */
  private checkLosses(merger: Merger, { value, placed, guarded, purpose, name }: Change, isSimilar: () => boolean): void {
    const isGuarded = guarded.some(({ text }) => text === placed?.text), isStored = purpose === "state" || !step.turn;
    const path = placed?.lostKey && isStored && !isEqual(value, []) && (isGuarded || isSimilar()) ? merger.lostKey(!isGuarded) : undefined;
    if (path) throw loss(path);
    if (merger.lostMember && isStored) throw new JsonError(merger.lostMember, AMBIGUOUS);
    if (merger.lostDigits) throw new JsonError(merger.lostDigits, `${ROUNDED}. To keep the stored digits, ${KEEP}`);
    const place = purpose === "state" && !this.overwritten.has(name()) ? merger.overwritten() : undefined;
    if (!place) return;
    this.overwritten.add(name());
    console.warn(`writ: a new object has overwritten ${new JsonError([name(), ...place], "").field}, which the schema had read as another value: `
      + "to keep such values, or to overwrite them on purpose, use replace(old, changes)");
  }

  /** Returns the text of a merged tree, or undefined if it does not read as the value. */
  private textOf(merged: unknown, { value, rounded, purpose }: Change): string | undefined {
    const least = textWithinLimits(merged, rounded);
    if (least === undefined || this.readsAs(least, value)) return least;
    // New objects get their defaults. A removed key may have implied others, or have a generated default.
    const whole = purpose === "input" ? undefined : orUndefined(() => this.complete(value, stringify(value)).read);
    for (const given of [value, undefined]) {
      const text = textWithinLimits(completed(merged, whole ?? value, given), rounded);
      if (text !== undefined && (whole === undefined ? orUndefined(() => !change(value, this.load(text))) : this.readsAs(text, whole))) return text;
    }
    return undefined;
  }

  /** Returns the text that stands for a whole value, whose own text is given. */
  private dump(value: unknown, given: string, purpose: Purpose, name: () => string): string {
    // The worker judges a client's input, and generates its defaults, so that a retry sends the same text.
    if (purpose === "input") return this.checkInput(value, given, name);
    try {
      return this.complete(value, given).text;
    } catch (error) {
      if (purpose === "result" && error instanceof JsonError && this.holds(given, value)) return given;
      throw error;
    }
  }

  /** Returns a value with the defaults that it lacks, and the text of that. It throws if the value would change. */
  private complete(value: unknown, given: string): { read: unknown; text: string } {
    const earlier = step.completed?.get(value);
    const read = withRaw(this.readBack(value, earlier?.given === given ? earlier.text : given), value), text = stringify(read);
    if (text.length === given.length) return { read, text }; // nothing was added
    this.readBack(read, text);
    if (step.turn) (step.completed ??= new Map()).set(value, { given, text });
    step.generated = true;
    return { read, text };
  }

  /** Reports whether a text holds a value unchanged, although the schema refuses it or drops some of its keys. */
  private holds(text: string, value: unknown): boolean {
    const read = orUndefined(() => this.load(text));
    if (read !== undefined && change(value, read, true)) return false;
    // A Date or a bigint comes back only where the schema expects something.
    const paths = [...convertedValues(value)].filter((path) => path.reduce(partOf, read) === undefined), root = [parseExact(text)];
    if (!paths.map((path) => path.reduce(partOf, value)).every((item) => isDate(item) || typeof item === "bigint")) return false;
    for (const path of paths) setAt(root, [0, ...path], { [PROBE]: true });
    const expected = new Set(Array.from(expectations(orUndefined(() => this.validate(root[0]).issues) ?? []), ([path]) => JSON.stringify(path)));
    return paths.every((path) => expected.has(JSON.stringify(path.map(String))));
  }

  /**
   * Returns the text of a client's input, unless the schema would turn a Date or a similar object into something else.
   * It warns once if the worker would read any other part differently.
   */
  private checkInput(value: unknown, text: string, name: () => string): string {
    const read = orUndefined(() => this.load(text)), refused = changedObject(value, read);
    if (refused) throw new JsonError(refused, CHANGED);
    const got = read === undefined && value === null ? this.absent() : read, path = got === undefined ? undefined : change(value, got);
    if (path && !this.warned.has(name())) {
      this.warned.add(name());
      console.warn(`writ: the handler will not get ${name()}${path.map((key) => `.${String(key).slice(0, 64)}`).join("")} as it was given, because the schema changes or drops it: `
        + "give a value that the schema returns unchanged, unless you mean it to be converted");
    }
    return text;
  }

  /** Reports whether a value is the one that was read from a text, with the same objects and no change. */
  private isIntact(value: unknown, { kept, rewritten, reading }: Original): boolean {
    return hasItsObjects(value, reading.read, reading.copies) && orUndefined(() => stringify(value)) === rewritten && this.readsAs(kept, value);
  }

  private readsAs(text: string, value: unknown): boolean {
    return orUndefined(() => {
      const read = this.load(text);
      return !change(value, read) && !change(read, value);
    }) === true;
  }

  private readBack(value: unknown, text: string): unknown {
    let read: unknown;
    try {
      read = this.load(text);
    } catch (error) {
      throw error instanceof JsonError ? new JsonError(error.path, `could not be read again: ${error.problem}`) : error;
    }
    const path = change(value, read);
    if (path) throw new JsonError(path, CHANGED);
    return read;
  }

  /** Returns the value of a text, and adds the numbers that it has rounded to a list. */
  private load(text: string, rounded: number[] = []): unknown {
    const root = [parseExact(text, rounded)], verdict = this.judge(root);
    if (!verdict.issues) return verdict.value;
    const [first] = verdict.issues, path = pathOf(first);
    const isLarge = typeof path.reduce(partOf, root[0]) === "bigint" && (first as { expected?: unknown }).expected === "number";
    throw new JsonError(path, isLarge ? ROUNDED : first?.message || "is not valid");
  }

  /** Validates the only element of an array, after converting it as the schema expects. */
  private judge(root: unknown[]): Verdict {
    const verdict = this.validate(root[0]);
    return verdict.issues && convertExpected(root, verdict.issues) ? this.validate(root[0]) : verdict;
  }

  private isRemoved(path: Path): boolean {
    const matches = (parts: string[]) => parts.length === path.length && parts.every((part, i) => part === "*" || part === String(path[i]));
    return this.removed.some((pattern) => matches(pattern.split(".")));
  }
}

const isValueOf = ({ reading }: Original, value: unknown) => typeof value === "object" && (reading.copies.get(value) ?? value) === reading.read;

/** Reports whether a value has the scalars that were read, and whether no object in it was exchanged for an equal one. */
function hasItsObjects(value: unknown, read: unknown, copies: ReadonlyMap<unknown, unknown>): boolean {
  if (typeof read !== "object" || read === null) return Object.is(value, read);
  if (!Array.isArray(read) && !isPlain(read)) return value === read || !isMembers(read);
  if (copies.get(value) !== read || namedKeys(value as object).size > 0) return false;
  if (Array.isArray(read)) return read.every((item, i) => hasItsObjects((value as unknown[])[i], item, copies));
  return Object.keys(read).every((key) => hasItsObjects(partOf(value, key), read[key], copies));
}

const isSamePath = (a: Path, b: Path) => a.length === b.length && a.every((key, i) => String(key) === String(b[i]));

/** Is like stringify, but returns undefined if the whole tree is too large. */
function textWithinLimits(tree: unknown, rounded: ReadonlySet<number>): string | undefined {
  try {
    return stringify(tree, rounded);
  } catch (error) {
    if (error instanceof JsonError && error.path.length === 0) return undefined;
    throw error;
  }
}

/** Returns a text with another value in one place. */
function withProbe(text: string, path: Path): string {
  const tree = treeOf(text);
  setAt(tree, path, PROBE);
  return stringify(tree);
}

/** Returns the first place of a key with a value. */
function find(tree: unknown, key: string, value: string): Path | undefined {
  for (const [name, item] of entriesOf(tree)) {
    const path = name === key && item === value ? [] : find(item, key, value);
    if (path) return [name, ...path];
  }
  return undefined;
}

/** Returns the text of a value that was just read, if it has one. It refuses input that was read as NaN or Infinity. */
function rewrite(value: unknown, text: string, use: Use): string | undefined {
  try {
    return stringify(value);
  } catch (error) {
    const isNotFinite = error instanceof JsonError && error.problem === NOT_FINITE;
    if (isNotFinite && use === "input" && textAt(treeOf(text), error.path) !== undefined) throw error;
    return undefined;
  }
}

/** Parses a text. An integer beyond 2⁵³ becomes a bigint. The numbers that are not exact are added to a list. */
function parseExact(text: string, rounded: number[] = []): unknown {
  try {
    return parse(text, (digits) => {
      if (isRounded(digits)) rounded.push(Number(digits)); // a schema may convert a bigint
      return numberOf(digits);
    });
  } catch (error) {
    throw new JsonError([], `is not JSON: ${String(error)}`);
  }
}

/** Gives a schema the dates, bigints and large numbers that it has expected. It reports whether it has converted any. */
function convertExpected(root: unknown[], issues: readonly Issue[]): boolean {
  let any = false;
  for (const [path, expected] of expectations(issues, [0])) {
    const value = converted(path.reduce<unknown>(partOf, root), expected);
    if (value === undefined) continue;
    setAt(root, path, value);
    any = true;
  }
  return any;
}

function converted(value: unknown, expected: string): unknown {
  if (expected === "bigint" && Number.isSafeInteger(value)) return BigInt(value as number);
  if (expected === "number" && typeof value === "bigint" && !isRounded(String(value))) return Number(value);
  const isTime = typeof value === "string" && /^\d{4}-\d\d-\d\dT[\d:.]+(Z|[-+][\d:]+)$/.test(value);
  return expected === "date" && isTime ? new Date(value) : undefined;
}

/** Returns a key that a new text would lose by replacing others. Clearing a field is no accident. */
function unknownKey(originals: readonly Original[], text: string): Path | undefined {
  return text === "null" || text === "[]" ? undefined : originals.find(({ lostKey }) => lostKey)?.lostKey;
}

export function loss(path: Path): JsonError {
  const pattern = JSON.stringify(path.map((key) => (typeof key === "number" ? "*" : key.slice(0, 64))).join("."));
  const advice = `${KEEP}, declare the key, or remove it with { removedKeys: [${pattern}] }`;
  return new JsonError(path, `is stored, but the schema does not know it, so this write would lose it: ${advice}`);
}
