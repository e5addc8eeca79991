/**
 * Writes the .proto files of a manifest. The options of writ.schema.v1 stand in comments that begin with "writ".
 * Nodes compile their content. The comments are part of deployed manifests, so another form would change every hash.
 */
import { type Enum, type Field, type Message, type Types, jsonOf, textOf } from "./schema.js";
import { readText } from "./text.js";

const HEADER = '/*writ import "writ/schema/v1/options.proto"; option (.writ.schema.v1.declares_types) = true; */';
const TIMESTAMP = "google.protobuf.Timestamp";
const SINK_FILE = "writ/sink/v1/sink.proto";

function fileOf(name: string): string {
  if (name.startsWith("google.protobuf.")) return `${name.toLowerCase().split(".").join("/")}.proto`;
  return name.startsWith("writ.sink.v1.") ? SINK_FILE : `${name.split(".").slice(0, -1).join("/")}/app.proto`;
}

/** Returns the .proto files, by path, that declare the types. */
export function protoFiles(types: Types): Record<string, string> {
  const files = new Map<string, { home: string; imports: Set<string>; body: string }>();
  for (const [name, type] of [...types].sort((a, b) => (a[0] < b[0] ? -1 : 1))) {
    if (!fileOf(name).endsWith("/app.proto")) continue; // the node has these files
    const dot = name.lastIndexOf(".");
    const file = files.get(fileOf(name)) ?? { home: name.slice(0, dot), imports: new Set<string>(), body: "" };
    files.set(fileOf(name), file);
    const lines = "fields" in type ? fieldLines(type, file.imports) : memberLines(type);
    file.body += `\n${"fields" in type ? "message" : "enum"} ${name.slice(dot + 1)} {\n${lines.map((l) => `  ${l}\n`).join("")}}\n`;
  }
  return Object.fromEntries([...files].map(([path, { home, imports, body }]) => {
    const lines = [...imports].filter((other) => other !== path).sort().map((other) => `import "${other}";\n`);
    return [path, `syntax = "proto3";\n\npackage ${home};${HEADER}\n${lines.join("")}${body}`];
  }));
}

function memberLines({ names, formerNames }: Enum<string>): string[] {
  return [...names].sort(([a], [b]) => Number(a !== 0) - Number(b !== 0) || a - b)
    .map(([number, member]) => `${member} = ${number}${comment("value", formerParts(formerNames.get(member)))};`);
}

const formerParts = (names: readonly string[] = []) => names.toSorted().map((name) => `former_names: ${quoted(name)}`);
const comment = (option: string, parts: string[]) => (parts.length > 0 ? `/*writ [(.writ.schema.v1.${option}) = {${parts.join(", ")}}] */` : "");

function fieldLines(message: Message<object>, imports: Set<string>): string[] {
  const lines: string[] = [], unions = new Map<string, string>();
  for (const [number, [own, field]] of message.fields) {
    const line = `${emptyIsNoDefault(field) ? "optional " : ""}${typeText(field, imports)} ${field.traits.variant ?? own} = ${number}${options(field)};`;
    if (field.traits.variant) unions.set(own, `${unions.get(own) ?? ""} ${line}`);
    else lines.push(line);
  }
  return [...lines, ...[...unions].map(([own, variants]) => `oneof ${own} {${variants} }`)];
}

function typeText({ type, shape, key, traits }: Field<unknown>, imports: Set<string>): string {
  const target = type.name === "enum" ? type.of.name : type.name === "message" ? type.of().name : type.name === "timestamp" ? TIMESTAMP : "";
  if (target) imports.add(fileOf(target));
  const text = target ? `.${target}` : type.name;
  if (key) return `map<${key.name}, ${text}>`;
  return shape === "repeated" || (shape === "optional" && !traits.variant && (!target || type.name === "enum")) ? `${shape} ${text}` : text;
}

function options(field: Field<unknown>): string {
  const { type, traits } = field, text = textOf(type), parts: string[] = [];
  if (jsonOf(type)) parts.push("type: JSON");
  if (text?.type) parts.push(`type: ${text.type}`);
  if (type.name.endsWith("64") && !("exact" in type && type.exact)) parts.push("type: SAFE_INTEGER");
  for (const [value, former] of [...(text?.members ?? [])].sort(([a], [b]) => (a < b ? -1 : 1))) {
    parts.push(`members: {${[`value: ${quoted(value)}`, ...formerParts(former)].join(", ")}}`);
  }
  if (text) parts.push(`default: ${quoted(text.default)}`);
  if (traits.required) parts.push("required: true");
  if (traits.given) parts.push("given: true");
  if ((traits.required && !traits.variant && !jsonOf(type)) || emptyIsNoDefault(field)) parts.push("default_if_unset: true");
  return comment("field", [...parts, ...formerParts(traits.formerNames)]);
}

/** Reports whether an empty string stands for another member than an unset field does. */
function emptyIsNoDefault({ type, shape }: Field<unknown>): boolean {
  return shape === "plain" && readText(textOf(type), "") !== (textOf(type)?.default ?? "");
}

function quoted(text: string): string {
  const escape = (found: string) => Array.from(new TextEncoder().encode(found), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  return `"${text.replace(/[^-\w .]+/g, escape)}"`;
}
