/** Removes the orders and spellings that have no meaning from a manifest. */
import { type Json, type JsonObject, isObject } from "./json.js";

/** Sorts entries by a key, which by default is their JSON. */
function sorted<E>(entries: readonly E[], key: (entry: E) => unknown = (entry) => entry): E[] {
  return entries.map((entry) => [JSON.stringify(key(entry)), entry] as const).sort(([a], [b]) => Number(a > b) - Number(a < b)).map(([, entry]) => entry);
}

/** Returns a part of a manifest in its canonical form, or undefined if it has its default value. */
export function canonical(value: Json | undefined, name = ""): Json | undefined {
  if (Array.isArray(value)) {
    const items = value.map((item) => canonical(item) ?? item);
    if (items.length === 0) return undefined;
    // The first former name, and the first matching route for a type of record, have a meaning.
    return name === "former_names" ? items : sorted(items, name === "routes" ? (route) => isObject(route) && [route.source, route.type] : undefined);
  }
  if (isObject(value)) return withSortedKeys(value, name === "tables" ? undefined : canonical);
  if (typeof value === "string" && value && (name === "settings" || name === "route")) {
    return value === "{}" ? undefined : JSON.stringify(JSON.parse(value), (_, inner: Json) => (isObject(inner) ? withSortedKeys(inner) : inner));
  }
  return value || undefined;
}

function withSortedKeys(object: JsonObject, convert: typeof canonical = (value) => value): JsonObject {
  return Object.fromEntries(Object.keys(object).sort().map((key) => [key, convert(object[key], key)]));
}
