/** Encodes a state or table entry, and finds the stored texts of the messages that a handler has rebuilt. */
import { byNumber, encodeKey, marshal, marshalFor, ownOriginal, unmarshal } from "./codec.js";
import { type JsonField, type Original, type Readings, type Replaced, loss, step } from "./jsonfield.js";
import { Pairing, append } from "./jsonpairs.js";
import { type Path, allContainers, treeOf } from "./jsontext.js";
import { markOf } from "./marks.js";
import { type Field, type Given, type Message, jsonOf } from "./schema.js";
import { fieldOf, isMap } from "./values.js";

type Raw = bigint | Uint8Array;

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const isObject = (value: unknown): value is object => typeof value === "object" && value !== null;
const isDelimited = (raw: Raw | undefined): raw is Uint8Array => typeof raw === "object";
const last = <T>(list: readonly T[] | undefined) => list?.at(-1);

/** Is like unmarshal, and notes from which table entry the JSON fields come. */
export function unmarshalEntry<T extends object>(type: Message<T>, data: Uint8Array, table: string, key: string): T {
  step.entry = `${table} ${key}`;
  try {
    return unmarshal(type, data);
  } finally {
    step.entry = undefined;
  }
}

/** Must be called before a table entry is replaced or deleted. */
export function noteOverwrite(table: string, key: string): void {
  step.readings?.overwrite(`${table} ${key}`);
}

/** Is like marshal for a message that replaces another. It asks for that only if the handler may have read it. */
export function marshalOver<T extends object>(type: Message<T>, message: Given<T>, stored: (readings: Readings) => Uint8Array): Uint8Array {
  const { readings } = step;
  if (!readings?.byText.size) return marshal(type, message);
  try {
    if (isObject(message) && hasRead(readings, type)) step.replaced = new Matcher(readings, type, message).match(type, message, stored(readings), true);
    step.holder = message;
    return marshalFor("state", type, message);
  } finally {
    step.replaced = step.holder = undefined;
  }
}

function hasRead(readings: Readings, root: Message<object>): boolean {
  const types = new Set([root]);
  for (const { fields } of types) {
    for (const [, { type }] of fields.values()) {
      if (readings.byText.has(jsonOf(type) as JsonField)) return true;
      if (type.name === "message") types.add(type.of());
    }
  }
  return false;
}

/** Returns the value of a field, or that of a union's variant. */
function valueIn(message: object, name: string, { traits }: Field<unknown>): unknown {
  const value = fieldOf(message, name), union = value as { case?: string; value?: unknown } | undefined;
  return !traits.variant ? value : union?.case === traits.variant ? union.value : undefined;
}

/** Yields the stored texts that a message and those within it still have. */
function* originals(type: Message<object>, message: object): Generator<Original> {
  for (const [name, field] of type.fields.values()) {
    const json = jsonOf(field.type), own = json && ownOriginal(message, json);
    if (own) yield own;
    if (field.type.name !== "message") continue;
    const value = valueIn(message, name, field), items: unknown[] = isMap(value) ? [...value.values()] : Array.isArray(value) ? value : [value];
    for (const item of items.filter(isObject)) yield* originals(field.type.of(), item);
  }
}

/** Pairs the messages that still have a text with the stored ones that had it, however much they have changed. */
function sameTexts(type: Message<object>, stored: [Path, Original][][], messages: object[]): [number, number][] {
  const owners = new Map<string | undefined, number[]>();
  for (const [old, [first]] of stored.entries()) if (first) append(owners, first[1].text, old);
  return messages.flatMap((message, index): [number, number][] => {
    const [own] = originals(type, message), old = owners.get(own?.text)?.shift();
    return old === undefined ? [] : [[index, old]];
  });
}

/** Finds the stored message whose place each new one has. */
class Matcher {
  private readonly found = new Map<object, Map<JsonField, Replaced>>();
  private readonly held: ReadonlySet<Original>;
  private readonly anyDropped: boolean;
  private present?: unknown[];

  constructor(private readonly readings: Readings, type: Message<object>, private readonly root: object) {
    this.held = new Set(originals(type, root));
    this.anyDropped = [...readings.byText.values()].some((texts) => [...texts.values()].flat().some((original) => !this.held.has(original)));
  }

  /** Returns the text that each JSON field replaces. Within arrays and maps, that is not certain. */
  match(type: Message<object>, message: object, old: Uint8Array, certain: boolean): ReadonlyMap<object, ReadonlyMap<JsonField, Replaced>> {
    const before = byNumber(old);
    for (const [name, field] of type.fields.values()) {
      const raws = before.get(field.number)?.filter(isDelimited) ?? [], raw = last(raws), json = jsonOf(field.type);
      if (raw && json) {
        const original = this.original(json, raw), own = ownOriginal(message, json);
        if (!original || (own && (own.text === original.text || !certain))) continue;
        this.found.set(message, new Map(this.found.get(message)).set(json, { original, guarded: !this.held.has(original) }));
      } else if (raw && field.type.name === "message") {
        const inner = field.type.of(), isSingle = !field.key && field.shape !== "repeated", value = valueIn(message, name, field);
        for (const [item, data] of isSingle ? [[value, raw] as const] : this.pairs(inner, field, value, raws, [type.name, name])) {
          if (isObject(item) && isDelimited(data)) this.match(inner, item, data, certain && isSingle);
        }
      }
    }
    return this.found;
  }

  /** Returns a reading of a stored text. If several messages had that text, it prefers one that was dropped. */
  private original(json: JsonField, raw: Uint8Array): Original | undefined {
    const all = this.readings.byText.get(json)?.get(decoder.decode(raw));
    return all && (all.findLast((original) => !this.held.has(original)) ?? last(all));
  }

  /** Returns the messages in an array or map, each with the stored one whose place it has. It throws if a new one displaces an unknown key. */
  private pairs(type: Message<object>, { key }: Field<unknown>, value: unknown, raws: Uint8Array[], place: Path): [unknown, Raw | undefined][] {
    if (key && isMap(value)) {
      const keyOf = (entry: Uint8Array) => String(last(byNumber(entry).get(1))), entries = new Map(raws.map((entry) => [keyOf(entry), last(byNumber(entry).get(2))]));
      return Array.from(value, ([name, item]) => [item, entries.get(keyOf(encodeKey(key, name)))]);
    }
    if (!this.anyDropped || !Array.isArray(value) || !value.every(isObject)) return [];
    const olds = raws.map((raw) => this.tree(type, raw)), news = value.map((item) => this.tree(type, marshalFor("draft", type, item)));
    const stored = raws.map((raw) => [...this.storedIn(type, raw)]), pairing = new Pairing(olds, news, sameTexts(type, stored, value), () => false);
    for (const old of pairing.replaced((index) => stored[index]?.some(([, { lostKey }]) => lostKey) === true)) {
      for (const [path, original] of stored[old] ?? []) {
        const key = this.droppedKey(original);
        if (key) throw loss(key).within(...place, old, ...path);
      }
    }
    return Array.from(pairing.pairs, ([index, old]) => [value[index], raws[old]]);
  }

  /** Yields the texts that were read from a stored message and those within it, with the names of their fields. */
  private *storedIn(type: Message<object>, data: Uint8Array): Generator<[Path, Original]> {
    const raws = byNumber(data);
    for (const [name, { number, type: of, key }] of type.fields.values()) {
      for (const raw of raws.get(number)?.filter(isDelimited) ?? []) {
        const json = jsonOf(of), original = json && this.original(json, raw), inner = key ? last(byNumber(raw).get(2)) : raw;
        if (original) yield [[name], original];
        if (of.name === "message" && isDelimited(inner)) for (const [path, found] of this.storedIn(of.of(), inner)) yield [[name, ...path], found];
      }
    }
  }

  /** Returns an unknown key of a text, if the written message has neither its object nor a marked copy of that. */
  private droppedKey({ reading: { root, copies } }: Original): Path | undefined {
    this.present ??= [...allContainers(this.root)].flatMap((part) => [part, markOf(part as object)?.origin]);
    const kept = new Set(this.present.map((part) => copies.get(part)));
    return [...root.hiding((part) => kept.has(part.read))].find((part) => part.ownUnknownKey())?.ownUnknownKey();
  }

  /** Returns a message in the form of a JSON tree, with its JSON fields as their schemas return them. */
  private tree(type: Message<object>, data: Uint8Array): object {
    const raws = byNumber(data);
    return Object.fromEntries(Array.from(type.fields.values(), ([name, field]) => {
      const items = raws.get(field.number)?.map((raw) => this.leaf(field, raw)) ?? [];
      return [field.traits.variant ?? name, field.key || field.shape === "repeated" ? items : last(items) ?? null];
    }));
  }

  private leaf({ type, key }: Field<unknown>, raw: Raw): unknown {
    if (!isDelimited(raw)) return type.name === "bool" ? Boolean(raw) : raw;
    const json = jsonOf(type);
    if (json) return treeOf(this.original(json, raw)?.rewritten ?? (decoder.decode(raw) || "null"));
    return type.name === "message" && !key ? this.tree(type.of(), raw) : raw.join();
  }
}
