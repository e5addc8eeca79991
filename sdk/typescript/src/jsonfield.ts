/** Reads and writes a JSON field, and refuses a write that would lose something. */
import {
  Digits, JsonError, type Key, NOT_FINITE, type Path, ROUNDED, addedKeys, change, changedObject, containers, isEmpty, isInteger, isRounded, lostKeys,
  parse, parseNumbers, partOf, setAt, stringify, textAt,
} from "./jsontext.js";
import { type Issue, type StandardSchema, type Verdict, expectations, pathOf, validatorOf } from "./standardschema.js";
import { copyOf, orUndefined } from "./values.js";

/** What a message is. Only a stored one keeps the keys that its schema drops. Input is a client's command or query. */
export type Use = "stored" | "received" | "input";

/** A stored text that differs from the text of its value. */
export interface Original {
  readonly text: string;
  /** The same with the defaults that reading has generated. */
  readonly kept: string;
  /** The text of the value, if it has one. */
  readonly rewritten: string | undefined;
  readonly lostKey: Path | undefined;
  readonly rounded: readonly number[];
}

/** What the running handler has read and written, because it can move a value into another message. */
export const step: {
  /** The values that lack something of the texts from which they were read. It is undefined outside handlers. */
  lossy?: { field: JsonField; containers: unknown[]; original: Original }[] | undefined;
  /** Whether the state or a table entry is being written, and not a reply or an event. */
  storing?: boolean;
  /** The values to which writing has added defaults, so that a reply and the state get the same ones. */
  completed?: Map<unknown, { given: string; text: string }> | undefined;
  /** Whether a default was filled in, so that another run may have another result. */
  generated?: boolean;
} = {};

const CHANGED = "would come back changed: give the value as its schema reads it";
/** Finds a year, a time of day or a Unix time. Such a default can be the same in many readings, and differ later. */
const TIME = /20\d\d|\d:\d\d|\d{9}/;
/** How often a default must repeat to count as a constant, because it may be a random choice between few values. */
const REPEATS = 20;
const MAX_CONSTANTS = 1000;
/** Each key that may have been renamed costs another validation. */
const MAX_RENAMED = 32;

export class JsonField {
  private hasDefault = true; // until the schema has shown that it has none
  private readonly validate: (value: unknown) => Verdict;
  /** The names of the keys whose defaults have repeated often enough. */
  private readonly constants = new Set<unknown>();

  constructor(number: number, private readonly schema: StandardSchema | undefined, private readonly removed: readonly string[] = []) {
    this.validate = schema === undefined ? (value) => ({ value }) : validatorOf(schema, `the JSON field ${number}`);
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
    value = copyOf(value); // it may have a default, which entities must not share
    const tree = treeOf(text), added = rewritten === undefined ? [] : [...addedKeys(tree, value)];
    const lost = Array.from(lostKeys(tree, value), (path) => ({ path, text: textAt(tree, path) ?? "" }));
    const lostKey = use === "stored" ? this.unknownKey(text, lost, added) : undefined;
    const moved = new Set(lost.map((key) => key.text)), defaults = added.filter((key) => !isEmpty(key.text) && !moved.has(key.text));
    const generated = use === "stored" ? this.generated(text, defaults) : defaults;
    for (const { path } of generated) setAt(tree, path, path.reduce(partOf, value));
    const original = { text, kept: generated.length > 0 ? stringify(tree) : text, rewritten, lostKey, rounded };
    step.generated ||= generated.length > 0;
    if (lostKey || rounded.length > 0) step.lossy?.push({ field: this, containers: use === "stored" ? containers(value) : [], original });
    return use === "stored" ? { value, original } : { value };
  }

  /** Returns the defaults that another reading may not repeat. A schema does not tell them from constants. */
  private generated(text: string, defaults: readonly Key[]): Key[] {
    const readings: unknown[] = [];
    const repeats = (key: Key, n: number) => textAt((readings[n] ??= orUndefined(() => this.load(text))), key.path) === key.text;
    return defaults.filter((key) => {
      if (TIME.test(key.text)) return true;
      for (let n = this.constants.has(nameOf(key)) ? 1 : REPEATS; n > 0; n--) if (!repeats(key, n)) return true;
      if (this.constants.size < MAX_CONSTANTS) this.constants.add(nameOf(key));
      return false;
    });
  }

  /** Returns the first dropped key that the schema has not renamed, and that may not be removed. */
  private unknownKey(text: string, lost: readonly Key[], added: readonly Key[]): Path | undefined {
    const placeOf = (key: Key) => JSON.stringify([key.path.slice(0, -1), key.text]);
    const equals = new Map(lost.map((key) => [placeOf(key), [] as Key[]])), renamed = new Set<string>();
    for (const key of added) equals.get(placeOf(key))?.push(key);
    for (const key of lost.filter(({ path }) => !this.isRemoved(path))) {
      const targets = equals.get(placeOf(key)) ?? [], names = JSON.stringify([key, ...targets].map(nameOf));
      if (renamed.has(names)) continue;
      if (targets.length === 0 || renamed.size === MAX_RENAMED || !this.isRenamed(text, key, targets)) return key.path;
      renamed.add(names);
    }
    return undefined;
  }

  /** Reports whether a new key has its value from a dropped one. A default may only happen to be equal. */
  private isRenamed(text: string, key: Key, targets: readonly Key[]): boolean {
    const probe = treeOf(text);
    setAt(probe, key.path, "another value");
    const read = orUndefined(() => this.load(stringify(probe)));
    return targets.some(({ path }) => textAt(read, path) !== key.text);
  }

  write(value: unknown, own: Original | undefined, use: Use): string {
    const lossy = step.lossy ?? [];
    const parts = new Set(lossy.length > 0 ? containers(value) : []);
    const moved = lossy.filter((read) => read.containers[0] === value || (read.field.schema === this.schema && read.containers.some((part) => parts.has(part))));
    const originals = [...(own ? [own] : []), ...moved.map((read) => read.original)], replaced = step.storing || !step.lossy ? originals : [];
    const unchanged = originals.find((original) => this.isUnchanged(value, original));
    if (unchanged) {
      checkKeys(replaced.filter(({ text }) => text !== unchanged.text), unchanged.kept);
      return unchanged.kept;
    }
    const given = stringify(value, new Set([...originals, ...lossy.map((read) => read.original)].flatMap((original) => original.rounded)));
    checkKeys(replaced, given);
    // The worker judges a client's input, and generates its defaults, so that a retry sends the same text.
    if (use === "input") return this.checkInput(value, given);
    const earlier = step.completed?.get(value);
    const read = this.readBack(value, earlier?.given === given ? earlier.text : given), text = stringify(read);
    if (text.length === given.length) return text; // nothing was added
    this.readBack(read, text);
    if (step.lossy) (step.completed ??= new Map()).set(value, { given, text });
    step.generated = true;
    return text;
  }

  /** Returns the text of a client's input, unless the schema would turn a Date or a similar object into something else. */
  private checkInput(value: unknown, text: string): string {
    const path = changedObject(value, orUndefined(() => this.load(text)));
    if (path) throw new JsonError(path, CHANGED);
    return text;
  }

  private isUnchanged(value: unknown, { kept, rewritten }: Original): boolean {
    return orUndefined(() => stringify(value)) === rewritten && orUndefined(() => {
      const read = this.load(kept);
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
    const root = [parseExact(text, rounded)];
    let verdict = this.validate(root[0]);
    if (verdict.issues && convertExpected(root, verdict.issues)) verdict = this.validate(root[0]);
    if (!verdict.issues) return verdict.value;
    const [first] = verdict.issues, path = pathOf(first);
    const isLarge = typeof path.reduce(partOf, root[0]) === "bigint" && (first as { expected?: unknown }).expected === "number";
    throw new JsonError(path, isLarge ? ROUNDED : first?.message || "is not valid");
  }

  private isRemoved(path: Path): boolean {
    const matches = (parts: string[]) => parts.length === path.length && parts.every((part, i) => part === "*" || part === String(path[i]));
    return this.removed.some((pattern) => matches(pattern.split(".")));
  }
}

const treeOf = (text: string) => parseNumbers(text, (digits) => new Digits(digits));
const nameOf = ({ path }: Key) => path[path.length - 1];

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
      const number = Number(digits);
      if (isRounded(digits)) rounded.push(number); // a schema may convert a bigint
      return isInteger(digits) && !Number.isSafeInteger(number) ? BigInt(digits) : number;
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

/** Throws if a new text replaces one with unknown keys. Clearing a field is no accident. */
export function checkKeys(originals: readonly Original[], text: string): void {
  const path = originals.find(({ lostKey }) => lostKey)?.lostKey;
  if (!path || text === "null" || text === "[]") return;
  const pattern = JSON.stringify(path.map((key) => (typeof key === "number" ? "*" : key.slice(0, 64))).join("."));
  throw new JsonError(path, `is stored, but the schema does not know it, so this write would lose it: declare the key, or remove it with { removedKeys: [${pattern}] }`);
}
