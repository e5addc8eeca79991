/** Reads, writes and compares JSON texts without changing their numbers. */
import { isBytes, isDate, isMap, isPlain, isRaw, isSet, orUndefined } from "./values.js";

const MAX_BYTES = 4 << 20;
const MAX_DEPTH = 64;
// Some programs print every float with this many digits, which identify it.
const FLOAT_DIGITS = 17;
const EMPTY_TEXTS = ["null", "false", "0", '""', "[]", "{}"];

export type Path = readonly (string | number)[];
export type Members = Record<string | number, unknown>;

/** A value inside a JSON field cannot be read or written. */
export class JsonError extends TypeError {
  readonly field: string;

  constructor(readonly path: Path, readonly problem: string) {
    super();
    this.field = path.map((part) => String(part).slice(0, 64)).join(".");
    this.message = `${this.field}: ${problem}`;
  }

  within(...outer: Path): JsonError {
    return new JsonError([...outer, ...this.path], this.problem);
  }
}

/** A number as it was written. */
export class Digits {
  constructor(readonly text: string) {}
}

/** Finds a number with many digits or an exponent. */
const LONG_NUMBER = /(?:^|[:,[])\s*-?(?:[\d.]{16}|[\d.]+[eE])/;
/** Finds a number that JavaScript may spell differently. */
const SPELLED_NUMBER = /(?:^|[:,[])\s*(?:-0|-?\d+[.eE]|-?\d{16})/;
/** Finds an integer with many digits in an object or array. */
export const LONG_INTEGER = /[:,[]\s*-?\d{16,}\s*[,\]}]/;
/** Finds a key with an escape. The JSON.parse of Node.js 26.10 can mistake it for a key of an earlier text. */
const ESCAPED_KEY = /\\.[^"\\]*"\s*:/;

const SEPARATORS = ",: \t\r\n", WORD_ENDS = `${SEPARATORS}]}`;

/** Is like JSON.parse, but lets a function convert each number, if a pattern finds one that needs it. That is slower. */
export function parse(text: string, convert: (digits: string) => unknown, needed = LONG_NUMBER): unknown {
  const value: unknown = JSON.parse(text);
  return needed.test(text) || ESCAPED_KEY.test(text) ? parseNumbers(text, convert) : value;
}

/** Parses a valid text, and lets a function convert each number. */
export function parseNumbers(text: string, convert: (digits: string) => unknown): unknown {
  let at = 0;
  const peek = () => {
    while (SEPARATORS.includes(text[at] ?? "end")) at++;
    return text[at];
  };
  const string = () => {
    const start = at;
    let isEscaped = false;
    for (at++; text[at] !== '"'; at++) if (text[at] === "\\") [isEscaped, at] = [true, at + 1];
    at++;
    return isEscaped ? (JSON.parse(text.slice(start, at)) as string) : text.slice(start + 1, at - 1);
  };
  const container = (end: string, into: Members | unknown[]) => {
    for (at++; peek() !== end; ) {
      const key = Array.isArray(into) ? into.length : string(), item = value();
      if (key === "__proto__") Object.defineProperty(into, key, { value: item, enumerable: true, writable: true, configurable: true });
      else (into as Members)[key] = item;
    }
    at++;
    return into;
  };
  const value = (): unknown => {
    const first = peek(), start = at;
    if (first === '"') return string();
    if (first === "{" || first === "[") return first === "{" ? container("}", {}) : container("]", []);
    while (at < text.length && !WORD_ENDS.includes(text[at] ?? "")) at++;
    return first === "t" || first === "f" ? first === "t" : first === "n" ? null : convert(text.slice(start, at));
  };
  return value();
}

/** Parses a text, so that its numbers can be written again as they are. */
export const treeOf = (text: string) => parse(text, (digits) => new Digits(digits), SPELLED_NUMBER);

export const isInteger = (digits: string) => /^-?\d+$/.test(digits);

/** Returns the value of a number's text. An integer beyond 2⁵³ is a bigint. */
export const numberOf = (digits: string) => (isInteger(digits) && !Number.isSafeInteger(Number(digits)) ? BigInt(digits) : Number(digits));

const valueOfRaw = (value: unknown) => (isRaw(value) ? parse(value.rawJSON, numberOf) : value);

/** Returns what was read from the text of a given value, with that value's raw JSON in its places. */
export function withRaw(read: unknown, given: unknown): unknown {
  if (isRaw(given)) return given;
  if (!isContainer(given)) return read;
  for (const [key, item] of entriesOf(given)) {
    const part = partOf(read, key), kept = withRaw(part, item);
    if (kept !== part) read = Array.isArray(read) ? read.with(key as number, kept) : { ...(read as Members), [key]: kept };
  }
  return read;
}

/** Reports whether a number would be written with another value than it was read from. */
export function isRounded(digits: string): boolean {
  const nearest = Number(digits), exact = magnitude(digits);
  if (!Number.isFinite(nearest)) return true;
  return exact !== magnitude(String(nearest)) && (Number.isInteger(nearest) || exact !== magnitude(nearest.toPrecision(FLOAT_DIGITS)));
}

/** Returns the same text for all spellings of a number, without its sign. */
function magnitude(digits: string): string {
  const [, whole = "", fraction = "", exponent = "0"] = /^-?(\d+)\.?(\d*)(?:e(.*))?$/i.exec(digits) ?? [];
  const significant = (whole + fraction).replace(/^0+/, "");
  return significant && `${significant.replace(/(?<!0)0+$/, "")}e${Number(exponent) + significant.length - fraction.length}`;
}

/** Is like JSON.stringify, but writes a bigint as a number, and throws for what JSON or a node cannot hold. */
export function stringify(value: unknown, rounded?: ReadonlySet<number>): string {
  const path: (string | number)[] = [];
  const refusal = (problem: string) => new JsonError([...path], problem);
  const member = (key: string | number, item: unknown): string => {
    path.push(key);
    const text = write(item);
    path.pop();
    return text;
  };
  const write = (item: unknown): string => {
    if (item === null || typeof item === "boolean" || typeof item === "bigint") return String(item);
    if (typeof item === "string") {
      if (!item.isWellFormed()) throw refusal("has half of a surrogate pair, which UTF-8 cannot store");
      return JSON.stringify(item);
    }
    if (typeof item === "number") {
      if (rounded?.has(item)) throw refusal(ROUNDED);
      if (!Number.isFinite(item)) throw refusal(NOT_FINITE);
      return Math.abs(item) > Number.MAX_SAFE_INTEGER ? item.toExponential() : String(item); // plain digits are read as a bigint
    }
    if (item instanceof Digits) return item.text;
    if (isRaw(item)) return item.rawJSON.startsWith('"') ? write(valueOfRaw(item)) : item.rawJSON;
    if (hasToJson(item)) return write(item.toJSON());
    if (!Array.isArray(item) && !isRecord(item)) throw refusal(`is ${describe(item)}, which JSON cannot hold: convert it`);
    if (path.length >= MAX_DEPTH) throw new JsonError([], `is nested more than ${MAX_DEPTH} deep`);
    if (Array.isArray(item)) return `[${Array.from(item, (element, index) => member(index, element)).join()}]`;
    return `{${entriesOf(item).map(([key, element]) => `${write(key)}:${member(key, element)}`).join()}}`;
  };
  const text = write(value), size = text.length > MAX_BYTES / 3 ? new TextEncoder().encode(text).length : 0;
  if (size > MAX_BYTES) throw refusal(`has ${size} bytes of JSON, and the limit is ${MAX_BYTES}`);
  return text;
}

export const ROUNDED = "is a number that would be rounded: write it as a string, or with fewer digits";
export const NOT_FINITE = "must be a finite number";

const tagOf = (value: unknown) => Object.prototype.toString.call(value).slice(8, -1);
const describe = (value: unknown) => (value === undefined ? "undefined" : `a ${tagOf(value)}`);
const isRecord = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null
  && (Object.getPrototypeOf(value) === Object.prototype || (tagOf(value) === "Object" && !(value instanceof Digits) && !isRaw(value)));
const hasToJson = (value: unknown): value is { toJSON(): unknown } => typeof (value as { toJSON?: unknown } | undefined)?.toJSON === "function";

/** Reports whether a value is written as an object with its properties. */
export const isMembers = (value: unknown): value is Members => isRecord(value) && !hasToJson(value);

export const isContainer = (value: unknown): value is Members | unknown[] => typeof value === "object" && (Array.isArray(value) || isMembers(value));

/** Returns the text of a value, or a description if it has none. */
export const textOf = (value: unknown) => (value instanceof Digits ? value.text : orUndefined(() => stringify(value)) ?? `${describe(value)} ${typeof value === "number" ? value : ""}`);

/** Reports whether two values have the same text, except for the order of keys. */
export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (typeof a === typeof b && typeof a !== "object") return false;
  if (Array.isArray(a) || Array.isArray(b)) return Array.isArray(a) && Array.isArray(b) && a.length === b.length && a.every((item, i) => isEqual(item, b[i]));
  if (!isMembers(a) || !isMembers(b)) return a !== undefined && b !== undefined && !isMembers(a) && !isMembers(b) && textOf(a) === textOf(b);
  const entries = entriesOf(a);
  return entries.length === entriesOf(b).length && entries.every(([key, item]) => isEqual(item, partOf(b, key)));
}

/** Matches the spellings of the end of a time in UTC. */
const UTC = /(:\d\d)(?:(\.\d*[1-9])0*|\.0+)?(?:Z|\+00:00)$/;

/** Reports whether reading has done more to a tree than add keys, and respell numbers and times. */
export function hides(given: unknown, read: unknown): boolean {
  if (given === read) return false;
  if (given instanceof Digits && typeof read === "number") return Number(given.text) !== read || (LONG_NUMBER.test(given.text) && isRounded(given.text));
  if (Array.isArray(given)) return !Array.isArray(read) || given.length !== read.length || given.some((item, i) => hides(item, read[i]));
  if (isMembers(given)) return !isMembers(read) || Object.keys(given).some((key) => hides(given[key], partOf(read, key)));
  const time = isDate(read) ? read.toJSON() : read;
  if (typeof given === "string" && typeof time === "string") return given.replace(UTC, "$1$2Z") !== time.replace(UTC, "$1$2Z");
  return !isEqual(given, read);
}

/** Returns the elements of an array, or the defined properties of an object. */
export function entriesOf(value: unknown): [string | number, unknown][] {
  if (Array.isArray(value)) return [...value.entries()];
  return isRecord(value) ? Object.entries(value).filter(([, item]) => item !== undefined) : [];
}

/** Returns an own property or an element. */
export function partOf(value: unknown, key: string | number): unknown {
  const has = typeof value === "object" && value !== null && Object.hasOwn(value, key);
  return has ? (value as Record<string | number, unknown>)[key] : undefined;
}

/** Returns the first place in which a value has come back changed. It may have gained properties, and with mayDrop lost some. */
export function change(given: unknown, read: unknown, mayDrop = false): Path | undefined {
  if (isRaw(given) || isRaw(read)) return change(valueOfRaw(given), valueOfRaw(read));
  if (typeof given !== "object" || typeof read !== "object" || !given || !read) return given === read ? undefined : [];
  const sameClass = isPlain(given) ? isPlain(read) : Array.isArray(given) || isDate(given) || given.constructor === read.constructor;
  if (!sameClass || tagOf(given) !== tagOf(read) || (Array.isArray(given) && given.length !== (read as unknown[]).length)) return [];
  if (isMap(given) || isSet(given) || isBytes(given)) return change([...given], [...(read as Iterable<unknown>)]) && [];
  if (hasToJson(given) && hasToJson(read)) return change(given.toJSON(), read.toJSON());
  for (const [key, item] of entriesOf(given)) {
    const path = mayDrop && typeof key === "string" && partOf(read, key) === undefined ? undefined : change(item, partOf(read, key), mayDrop);
    if (path) return [key, ...path];
  }
  return undefined;
}

/** Returns the place of an object that is not JSON, such as a Date, and that has come back changed. */
export function changedObject(given: unknown, read: unknown): Path | undefined {
  if (typeof given !== "object" || !given || read === undefined) return undefined;
  if (!isPlain(given) && !Array.isArray(given)) return change(given, read);
  for (const [key, item] of entriesOf(given)) {
    const path = changedObject(item, partOf(read, key));
    if (path) return [key, ...path];
  }
  return undefined;
}

/** Yields the places of the values that JSON holds in another form, such as a Date. */
export function* convertedValues(value: unknown, path: Path = []): Generator<Path> {
  if (isRaw(value)) return;
  if (isPlain(value) ? !hasToJson(value) : Array.isArray(value)) for (const [key, item] of entriesOf(value)) yield* convertedValues(item, [...path, key]);
  else if (typeof value === "bigint" ? Number.isSafeInteger(Number(value)) : typeof value === "object" && value) yield path;
}

/** Yields the keys that reading has dropped. */
export function* lostKeys(given: unknown, read: unknown, path: Path = []): Generator<Path> {
  for (const [key, item] of tagOf(given) === tagOf(read) ? entriesOf(given) : []) {
    if (partOf(read, key) === undefined && typeof key === "string") yield [...path, key];
    else if (typeof item === "object") yield* lostKeys(item, partOf(read, key), [...path, key]);
  }
}

/** A key that reading has added or dropped, with the text of its value. */
export interface Key {
  readonly path: Path;
  readonly text: string;
}

/** Returns the keys that reading has added. */
export function addedKeys(given: unknown, read: unknown, path: Path = [], found: Key[] = []): Key[] {
  const alike = Array.isArray(given) ? Array.isArray(read) && given.length === read.length : isRecord(given) && isRecord(read);
  for (const key of !alike ? [] : Array.isArray(read) ? read.keys() : Object.keys(read as Members)) {
    const item = (read as Members)[key], isAdded = item !== undefined && partOf(given, key) === undefined;
    if (isAdded) found.push({ path: [...path, key], text: typeof item === "string" ? JSON.stringify(item) : stringify(item) });
    else if (typeof item === "object") addedKeys(partOf(given, key), item, [...path, key], found);
  }
  return found;
}

/** Returns the text of a part, or undefined if it has none. */
export const textAt = (value: unknown, path: Path) => orUndefined(() => stringify(path.reduce(partOf, value)));

/** Sets a property or an element, whatever its name is. */
export function setAt(root: unknown, path: Path, value: unknown): void {
  Object.defineProperty(path.slice(0, -1).reduce(partOf, root), path.at(-1) ?? 0, { value, enumerable: true });
}

export const isEmpty = (text: string) => EMPTY_TEXTS.includes(text);

/** Returns an object or array, and those directly in it. A shallow copy has some of the same. */
export function containers(value: unknown): unknown[] {
  return [value, ...entriesOf(value).map(([, item]) => item)].filter((part) => typeof part === "object" && part);
}

/** Returns the objects, arrays and Maps in a value, at any depth. */
export function allContainers(value: unknown, exceptIn?: unknown): Set<unknown> {
  const found = new Set<unknown>();
  const add = (item: unknown) => void (typeof item === "object" && item !== exceptIn && (isContainer(item) || isMap(item)) && found.add(item));
  add(value);
  for (const container of found) for (const item of isMap(container) ? container.values() : Object.values(container as object)) add(item);
  return found;
}
