/** Declares protobuf messages. The TypeScript type of a message follows from its fields. */
import { JsonField } from "./jsonfield.js";
import type { StandardSchema } from "./standardschema.js";
import type { Text } from "./text.js";
import { fieldOf } from "./values.js";

export type Scalar =
  | "int32" | "sint32" | "sfixed32" | "uint32" | "fixed32"
  | "int64" | "sint64" | "sfixed64" | "uint64" | "fixed64"
  | "double" | "float" | "bool" | "string" | "bytes";

/** The type of one value. Exact integers are bigints. */
export type ValueType =
  | { readonly name: Scalar | "timestamp"; readonly exact?: boolean; readonly text?: Text; readonly json?: JsonField }
  | { readonly name: "enum"; readonly of: Enum<string> }
  | { readonly name: "message"; readonly of: () => Message<object> };

export const textOf = (type: ValueType) => (type.name === "string" ? type.text : undefined);
export const jsonOf = (type: ValueType) => (type.name === "string" ? type.json : undefined);

const USE_JSON = "or store it in a JSON field, as in json(1, schema)";

/** A field whose value has the type T. */
export class Field<T> {
  /** Only the library uses this, to infer types. */
  declare readonly value: T;

  constructor(
    readonly number: number,
    readonly type: ValueType,
    readonly shape: "plain" | "optional" | "repeated" | "map" = "plain",
    readonly key?: ValueType,
    /** variant is the field's name within a union. given marks an enum without a default, which JSON and a sink's reply must have. */
    readonly traits: { readonly required?: boolean; readonly variant?: string; readonly given?: boolean; readonly formerNames?: readonly string[] | undefined } = {},
  ) {
    if (!Number.isInteger(number) || number < 1 || number >= 2 ** 29 || (number >= 19000 && number <= 19999)) {
      throw new RangeError(`${number} is not a protobuf field number: count from 1`);
    }
  }

  /** Tells an absent value from zero. */
  optional(): Field<T | undefined> {
    return this.reshaped("optional");
  }

  /** Makes the field mandatory in a command or query: a call without it does not compile, and is INVALID. */
  required(): RequiredField<NonNullable<T>> {
    const { number, type, shape, traits } = this.reshaped("optional");
    return new Field(number, type, shape, undefined, { ...traits, required: true }) as RequiredField<NonNullable<T>>;
  }

  /** Makes the field an array of its values. */
  repeated(): Field<NonNullable<T>[]> {
    return this.reshaped("repeated");
  }

  /** Makes the field a map from strings to its values. */
  byString(): Field<Map<string, NonNullable<T>>> {
    return this.reshaped("map", { name: "string" });
  }

  /** Makes the field a map from integers to its values. */
  byInt(): Field<Map<number, NonNullable<T>>> {
    return this.reshaped("map", { name: "int64" });
  }

  /** Declares the field's earlier names, so that a deploy accepts the rename. JSON must use the new name. */
  formerNames(...names: string[]): this {
    for (const name of names) checkName(name, SHORT_NAME);
    return new Field(this.number, this.type, this.shape, this.key, { ...this.traits, formerNames: names }) as this;
  }

  private reshaped<U>(shape: Field<U>["shape"], key?: ValueType): Field<U> {
    if (this.shape === "repeated" || this.shape === "map") {
      throw new TypeError(`field ${this.number} is already a list or a map: wrap it in a message, ${USE_JSON}`);
    }
    if (jsonOf(this.type) && shape !== "optional") throw new TypeError(`field ${this.number} holds JSON: declare the list or map in its schema`);
    return new Field(this.number, this.type, shape, key, { formerNames: this.traits.formerNames });
  }
}

/** The result of Field.required. */
export type RequiredField<T> = Field<T> & { readonly traits: { readonly required: true } };

/** The names of the required fields among the declarations F. */
export type RequiredNames<F> = { [N in keyof F]: F[N] extends RequiredField<unknown> ? N : never }[keyof F];

/** Some fields of a message. One that is undefined counts as absent, also with exactOptionalPropertyTypes. */
export type Given<T> = { [N in keyof T]?: T[N] | undefined };

/** What a handler returns for the reply T. If that has no fields, it can return nothing. */
export type Returned<T> = Given<T> | (keyof T extends never ? void : never);

/** The fields that a caller gives for a message whose required fields are named K. */
export type Input<T, K = never> = Given<T> & Pick<T, K & keyof T>;

/** The value of a union: one of the variants V with its name. */
export type Variant<V> = { [N in keyof V]: { case: N; value: NonNullable<V[N]> } }[keyof V];

class Union<T> extends Field<T> {
  constructor(readonly variants: readonly Field<unknown>[]) {
    super(1, { name: "bool" }, "repeated"); // a list, so that it cannot be reshaped; Message reads only the variants
  }

  override formerNames(): never {
    throw new TypeError("a union's name is not stored: give formerNames to the variant that is renamed");
  }

  override required(): RequiredField<NonNullable<T>> {
    const variants = this.variants.map(({ number, type, shape, traits }) => new Field(number, type, shape, undefined, { ...traits, required: true }));
    return new Union(variants) as Field<unknown> as RequiredField<NonNullable<T>>;
  }
}

/** A union, which holds at most one of its variants, as in { case: "pickup", value: { city: "Bonn" } }. */
export function oneof<V extends object>(variants: Fields<V>): Field<Variant<V> | undefined> {
  return new Union(Object.entries<Field<unknown>>(variants).map(([variant, { number, type, shape, traits: { formerNames } }]) => {
    checkName(variant, SHORT_NAME);
    if (shape === "repeated" || shape === "map") throw new TypeError(`the variant ${variant} is a list, a map or a union: wrap it in a message, ${USE_JSON}`);
    if (jsonOf(type)) throw new TypeError(`the variant ${variant} holds JSON: wrap it in a message, or declare the union in its schema`);
    return new Field(number, type, "optional", undefined, { variant, formerNames });
  }));
}

type Integer = Exclude<Scalar, "double" | "float" | "bool" | "string" | "bytes">;

/** An integer that a number holds exactly. A value beyond 2⁵³ is an error; use bigint for those. */
export const int = (number: number, name: Integer = "int64") => new Field<number>(number, { name });
/** A 64-bit integer, as a bigint. */
export const bigint = (number: number, name: Extract<Integer, `${string}64`> = "int64") => new Field<bigint>(number, { name, exact: true });
/** A floating-point number. */
export const float = (number: number, name: "double" | "float" = "double") => new Field<number>(number, { name });
/** A boolean. */
export const bool = (number: number) => new Field<boolean>(number, { name: "bool" });
/** A string. */
export const str = (number: number) => new Field<string>(number, { name: "string" });
/** Binary data, as a Uint8Array. */
export const bytes = (number: number) => new Field<Uint8Array>(number, { name: "bytes" });
/** A google.protobuf.Timestamp, to the millisecond. */
export const time = (number: number) => new Field<Date | undefined>(number, { name: "timestamp" }, "optional");

/** A decimal number as a string, such as "12.50". */
export const decimal = (number: number) => new Field<string>(number, { name: "string", text: { type: "DECIMAL", default: "0" } });
/** A UUID as a string. */
export const uuid = (number: number) => new Field<string>(number, { name: "string", text: { type: "UUID", default: "00000000-0000-0000-0000-000000000000" } });
/** A date as a string, such as "2026-01-05". */
export const date = (number: number) => new Field<string>(number, { name: "string", text: { type: "DATE", default: "0001-01-01" } });

/** A field for which null is a value, also if it is required. */
export type NullableField<T> = { required(): RequiredField<Exclude<T, undefined>> } & Field<T>;

/** The value of a JSON field without a schema. An integer beyond 2⁵³ is a bigint. */
export type JsonValue = null | boolean | number | bigint | string | JsonValue[] | { [key: string]: JsonValue | undefined };

/**
 * Any JSON value. A schema checks it whenever it is read or written, and gives it its type. An unset field has the
 * schema's default, or is undefined.
 *
 * A write fails if it would lose stored keys that the schema drops. To remove such keys, name them as in
 * `{ removedKeys: ["fax", "lines.*.note"] }`, where `*` stands for any index or key.
 */
export function json<O = JsonValue, I = never>(
  number: number, schema?: StandardSchema<I, O>, options: { removedKeys?: readonly string[] | undefined } = {},
): NullableField<unknown extends I ? O | undefined : undefined extends I ? O : O | undefined> {
  return new Field(number, { name: "string", json: new JsonField(number, schema, options.removedKeys) }, "optional") as NullableField<never>;
}

/**
 * One of some strings. Former names read as their member. Without a default, a command in JSON and a sink's reply must
 * give the field, and stored data without it reads as the first member.
 */
export function literal<N extends string, D extends N = N>(
  number: number, values: readonly N[], options: { default?: D | undefined; formerNames?: Readonly<Record<string, readonly string[]>> | undefined } = {},
): Field<N> {
  const former = Object.entries(options.formerNames ?? {}), first = options.default ?? values[0];
  const members = new Map<string, readonly string[]>([...values.map((value) => [value, []] as const), ...former]);
  const all = [...values, ...former.flatMap(([, names]) => names)];
  if (new Set(all).size < all.length) throw new TypeError(`field ${number}: a value occurs twice among its members and their former names`);
  if (first === undefined || !values.includes(first)) throw new TypeError(`field ${number}: its default must be one of its members`);
  if (members.size > values.length || !former.every(([, names]) => Array.isArray(names))) {
    throw new TypeError(`field ${number}: write formerNames as { member: ["former"] }`);
  }
  return new Field(number, { name: "string", text: { members, default: first } }, "plain", undefined, enumTraits(first, options.default));
}

/** A nested message. Pass a function if the message is declared later, or contains itself. */
export function nested<T extends object>(number: number, of: Message<T> | (() => Message<T>)): Field<T | undefined> {
  return new Field(number, { name: "message", of: typeof of === "function" ? of : () => of }, "optional");
}

/**
 * An enum. Its value is a member's name, or the number of a member that only a newer version declares. A command in JSON
 * and a sink's reply must give the field, unless the options name the member 0 as its default.
 */
export function choice<N extends string>(number: number, of: Enum<N>, options: { default?: NoInfer<N> | undefined } = {}): Field<N | number> {
  const first = of.names.get(0) ?? "";
  if ((options.default ?? first) !== first) throw new TypeError(`field ${number}: its default must be ${first}, which protobuf reads for an absent field`);
  return new Field(number, { name: "enum", of }, "plain", undefined, enumTraits(first, options.default));
}

/** A member such as STATUS_UNSPECIFIED already says that the field was not given. */
const enumTraits = (first: string, declared: string | undefined) => ({ given: declared === undefined && !first.endsWith("UNSPECIFIED") });

function checkName(name: string, pattern = /^[A-Za-z_]\w*(\.[A-Za-z_]\w*)+$/): void {
  if (!pattern.test(name) || name === "__proto__") throw new TypeError(`"${name}" is not a valid protobuf name${pattern === SHORT_NAME ? `: rename it, ${USE_JSON}` : ""}`);
}

const SHORT_NAME = /^[A-Za-z_]\w*$/;

/** An enum that is stored as a number. Create it with App.enum. */
export class Enum<N extends string> {
  readonly names = new Map<number, N>();
  readonly numbers: ReadonlyMap<string, number>;
  /** Only the library uses this. */
  readonly formerNames: ReadonlyMap<string, readonly string[] | undefined>;

  constructor(readonly name: string, members: Record<N, number>, formerNames: Partial<Record<N, readonly string[]>> = {}) {
    checkName(name);
    this.formerNames = new Map(Object.entries(formerNames));
    for (const [member, former] of this.formerNames) {
      if (!Object.hasOwn(members, member) || !Array.isArray(former)) throw new TypeError(`the enum ${name}: write formerNames as { MEMBER: ["FORMER"] }`);
      for (const one of former) checkName(one, SHORT_NAME);
    }
    this.numbers = new Map(Object.entries<number>(members));
    for (const [member, number] of this.numbers) {
      checkName(member, SHORT_NAME);
      if (member === "reserved" || member === "option") throw new TypeError(`${name}.${member}: protobuf reserves this name, so write ${member.toUpperCase()}`);
      if (number !== (number | 0) || this.names.has(number)) throw new RangeError(`${name}.${member} needs a 32-bit number of its own`);
      this.names.set(number, member as N);
    }
    if (!this.names.has(0)) throw new TypeError(`the enum ${name} needs a member with the value 0, which is the default`);
  }
}

export type Fields<T> = { readonly [N in keyof T]: Field<T[N]> };

/** The type of a message's values, as in Infer<typeof Deposit>. */
export type Infer<M> = M extends Message<infer T> ? T : never;

/** A message type with its full protobuf name, such as "bank.v1.Deposit". */
export class Message<T extends object, K = never> {
  /** Only the library uses this, to infer types. */
  declare readonly value: T;
  /** Carries the names of the required fields in the type. It does not exist at run time. */
  declare readonly required?: (name: K) => void;
  /** The fields with their names, in the order of their numbers. The variants of a union have the union's name. */
  readonly fields = new Map<number, readonly [string, Field<unknown>]>();
  /** Only the library uses this. */
  readonly names: ReadonlySet<string>;

  constructor(readonly name: string, fields: Fields<T>) {
    checkName(name);
    this.names = new Set(Object.keys(fields));
    for (const [own, field] of Object.entries<Partial<Field<unknown>> | undefined>(fields)) {
      if (typeof field?.number !== "number") throw new TypeError(`${name}.${own} is not a field: declare it as in str(1), ${USE_JSON}`);
    }
    const entries = Object.entries<Field<unknown>>(fields).flatMap(([own, field]) => (field instanceof Union ? field.variants : [field]).map((f) => [own, f] as const));
    for (const entry of entries.sort((a, b) => a[1].number - b[1].number)) {
      const [own, { number }] = entry;
      checkName(own, SHORT_NAME);
      if (this.fields.has(number)) throw new TypeError(`${name}.${own}: its number ${number} also belongs to ${this.fields.get(number)?.[0]}`);
      this.fields.set(number, entry);
    }
  }

  /** Returns a value in which the fields that are not given are empty. */
  create(given: Given<T> = {}): T {
    const value: Record<string, unknown> = { ...given };
    for (const [name, { shape, type, traits }] of this.fields.values()) {
      value[name] = fieldOf(given ?? {}, name);
      if (value[name] !== undefined) continue;
      value[name] = shape === "plain" || jsonOf(type) || (traits.required && !traits.variant) ? zero(type) : shape === "repeated" ? [] : shape === "map" ? new Map() : undefined;
    }
    return value as T;
  }
}

export function zero(type: ValueType): unknown {
  switch (type.name) {
    case "message": return type.of().create();
    case "enum": return type.of.names.get(0);
    case "timestamp": return new Date(0);
    case "string": return type.json ? type.json.absent() : type.text?.default ?? "";
    case "bytes": return new Uint8Array();
    case "bool": return false;
    default: return type.exact ? 0n : 0;
  }
}

export type Types = Map<string, Message<object> | Enum<string>>;

/** Returns the messages and all that their fields refer to, by name. */
export function declaredTypes(roots: Iterable<Message<object>>): Types {
  const types: Types = new Map();
  const waiting: (Message<object> | Enum<string>)[] = [...roots];
  for (const next of waiting) {
    if (types.get(next.name) === next || (types.has(next.name) && next.name === "google.protobuf.Empty")) continue; // each copy of the library has an Empty
    if (types.has(next.name)) throw new TypeError(`two declarations are named ${next.name}: rename one of them`);
    types.set(next.name, next);
    for (const [, { type }] of "fields" in next ? next.fields.values() : []) {
      if ("of" in type) waiting.push(type.name === "enum" ? type.of : type.of());
    }
  }
  return types;
}
