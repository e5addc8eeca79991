/** Gives a message to a schema in a form that the schema accepts. */
import { Invalid } from "./context.js";
import type { Path } from "./jsontext.js";
import { type Field, type Message, jsonOf } from "./schema.js";
import { type Issue, type Verdict, expectations, pathOf } from "./standardschema.js";
import { copyOf, isMap, orUndefined } from "./values.js";

/** What a schema has got and returned. */
export interface Run {
  readonly input: unknown;
  readonly output: unknown;
}

// Each attempt can uncover the issues inside one more level of maps.
const MAX_ATTEMPTS = 8;

/**
 * Runs a schema on a copy of a message, and throws Invalid if it refuses that. Wherever it refuses an absent field or
 * a Map, it gets null or a plain object instead. In the lists of the field rotatedList, the first element comes last.
 */
export function runSchema(validate: (value: unknown) => Verdict, type: Message<object>, message: object, rotatedList?: string): Run {
  const copier = new Copier(rotatedList), firstMessages = new Map<string, string>();
  let input = copier.message(type, message, [], ""), verdict = validate(input);
  for (let attempts = 1; verdict.issues && attempts < MAX_ATTEMPTS; attempts++) {
    for (const issue of verdict.issues) if (!firstMessages.has(keyOf(pathOf(issue)))) firstMessages.set(keyOf(pathOf(issue)), issue.message);
    for (const path of mistyped(verdict.issues)) copier.refuse(path);
    const before = copier.converted.size, other = copier.message(type, message, [], "");
    const next = copier.converted.size > before ? orUndefined(() => validate(other)) : undefined;
    if (!next || next.issues?.some(expectsMap)) break;
    [input, verdict] = [other, next];
  }
  if (!verdict.issues) return { input, output: "value" in verdict ? verdict.value : input };
  const [first] = verdict.issues, path = pathOf(first);
  const problem = copier.converted.get(keyOf(path)) === "null" ? firstMessages.get(keyOf(path)) : first?.message; // the caller has sent no null
  throw new Invalid(path.join(".") || type.name, problem || "is not valid");
}

/** Returns the places in which a schema may want another form of the value. */
function mistyped(issues: readonly Issue[]): Path[] {
  const all = [...expectations(issues)];
  const coerced = new Set(all.filter(([, , issue]) => isCoerced(issue)).map(([path]) => keyOf(path)));
  return all.filter(([path, , issue]) => !isRule(issue) && !coerced.has(keyOf(path))).map(([path]) => path);
}

/** Reports whether zod has coerced a missing value, and so would take null for the number or the time 0. */
function isCoerced(issue: Issue): boolean {
  const { received, code } = issue as { received?: unknown; code?: unknown };
  return code === "invalid_date" || /^(nan|invalid date)$/i.test(String(received));
}

/** Reports whether an issue comes from a refinement. Its schema has accepted the types, and null could slip through it. */
function isRule(issue: Issue): boolean {
  const { code, kind } = issue as { code?: unknown; kind?: unknown };
  return code === "custom" || kind === "validation";
}

const expectsMap = (issue: Issue) => /^map$/i.test(String((issue as { expected?: unknown }).expected));

const keyOf = (path: Path) => JSON.stringify(path.map(String));

class Copier {
  readonly converted = new Map<string, "null" | "object">();
  private readonly refused = new Set<string>();

  constructor(private readonly rotatedList: string | undefined) {}

  /** Notes an issue. Its parent counts too, because a schema for an object finds no property in a Map. */
  refuse(path: Path): void {
    this.refused.add(keyOf(path)).add(keyOf(path.slice(0, -1)));
  }

  /** Copies a message without its absent fields, because some schemas tell those from undefined ones. */
  message(type: Message<object>, message: object, path: Path, outer: string): object {
    const copy: Record<string, unknown> = {};
    for (const [name, field] of type.fields.values()) {
      const value = (message as Record<string, unknown>)[name], at = [...path, name];
      if (value === undefined) {
        if (this.converts(at, "null")) copy[name] = null;
      } else if (!field.traits.variant || field.traits.variant === (value as { case: string }).case) {
        copy[name] = this.field(field, value, at, `${outer}.${name}`);
      }
    }
    return copy;
  }

  private field({ type, shape, traits }: Field<unknown>, value: unknown, path: Path, name: string): unknown {
    if (typeof value !== "object" || jsonOf(type)) return copyOf(value);
    const element = (item: unknown, ...key: Path) => (type.name === "message" ? this.message(type.of(), item as object, [...path, ...key], name) : copyOf(item));
    if (traits.variant) return { case: traits.variant, value: element((value as { value: unknown }).value, "value") };
    if (isMap(value)) {
      const entries = [...value].map(([key, item]) => [key, element(item, key)] as const);
      return this.converts(path, "object") ? Object.fromEntries(entries) : new Map(entries);
    }
    if (shape !== "repeated") return element(value);
    const items = value as unknown[];
    return (name === this.rotatedList ? [...items.slice(1), ...items.slice(0, 1)] : items).map((item, index) => element(item, index));
  }

  private converts(path: Path, to: "null" | "object"): boolean {
    if (this.refused.size === 0 || !this.refused.has(keyOf(path))) return false;
    this.converted.set(keyOf(path), to);
    return true;
  }
}
