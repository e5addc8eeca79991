/**
 * Tells the copies of an object in a JSON field from new objects.
 *
 * A marked copy keeps what the schema hides of its original. The marked copies are those of replace, a spread and
 * Object.assign. A literal and the results of structuredClone and of a schema's parse are new. A marked copy counts as
 * new too if it has another id, if it becomes another variant of a union, or if its original stays stored.
 */
import { isPlain } from "./values.js";

/** What a copy knows about its origin. */
export interface Mark {
  /** The object that was read. */
  readonly origin: object;
  /** The keys that replace has given. */
  readonly named: ReadonlySet<string>;
}

// A spread copies the property. Its value is an empty object, so that two readings of one text are still equal.
const MARK = Symbol("writ.origin");
const marks = new WeakMap<object, Mark>();
const NONE: ReadonlySet<string> = new Set();

/** Marks an object that was read, so that a spread and Object.assign mark its copies. */
export function markOriginal(origin: object): void {
  setMark(origin, { origin, named: NONE }, true);
}

export const markOf = (value: object) => marks.get((value as { [MARK]: object })[MARK]);

export const namedKeys = (value: object) => markOf(value)?.named ?? NONE;

function setMark(value: object, mark: Mark, enumerable: boolean): void {
  const token = {};
  marks.set(token, mark);
  Object.defineProperty(value, MARK, { value: token, enumerable, writable: true, configurable: true });
}

/**
 * Returns a shallow copy of an object with some properties changed. In a JSON field, the changes are stored even if
 * they read as equal, and the rest of the stored text stays.
 */
export function replace<T extends object>(old: T, changes: Partial<T>): T {
  if (Object.prototype.toString.call(old) !== "[object Object]" || !isPlain(changes)) {
    throw new TypeError("replace takes an object and its changes, as in replace(old, { plan: \"free\" })");
  }
  const copy = Object.setPrototypeOf({ ...old, ...changes }, Object.getPrototypeOf(old) as object | null) as T, mark = markOf(old);
  const named = new Set([...namedKeys(old), ...Object.keys(changes)]);
  setMark(copy, { origin: mark?.origin ?? old, named }, Object.prototype.propertyIsEnumerable.call(old, MARK));
  return copy;
}
