// JSON fields without a library of schemas.
import { deepStrictEqual as equal, ok, rejects, throws } from "node:assert";
import { test } from "node:test";
import { App, Client, decode, json, marshal, oneof, str, unmarshal } from "writ";
import { parseObject } from "../dist/json.js";
import { Merger } from "../dist/jsonmerge.js";
import { Part } from "../dist/jsonparts.js";
import { parseNumbers } from "../dist/jsontext.js";

const app = new App("docs.v1"), Doc = app.message("Doc", { data: json(1) }), Text = app.message("Text", { data: str(1) });
const read = (data) => unmarshal(Doc, marshal(Text, { data })), textOf = (doc) => unmarshal(Text, marshal(Doc, doc)).data;

test("values come back", () => {
  for (const data of [undefined, null, false, 0, "", [], 1e20, { b: 2n ** 70n, a: [0.1, 'é\0\\"12'] }, JSON.parse('{"__proto__":{"n":1e30}}')]) {
    equal(unmarshal(Doc, marshal(Doc, { data })), { data });
  }
  equal(decode(Doc, parseObject('{"data":[9007199254740993,9007199254740994]}')).data.map(BigInt), [9007199254740993n, 9007199254740994n]);
});

test("raw JSON is stored as its text", () => {
  const raw = JSON.rawJSON, long = "0.12345678901234567890123";
  for (const text of ["19.90", long, "9007199254740993", "1e400", '"a"', "true", "null"]) {
    equal(textOf({ data: raw(text) }), text);
    equal(textOf({ data: { a: [1, { b: raw(text) }] } }), `{"a":[1,{"b":${text}}]}`);
    const doc = read('{"a": 1.50, "b": 19.9}');
    Object.assign(doc.data, { b: raw(text), c: [raw(text)] });
    equal(textOf(doc), `{"a":1.50,"b":${text},"c":[${text}]}`);
  }
  equal(textOf({ data: { rawJSON: "1" } }), '{"rawJSON":"1"}');
  throws(() => textOf({ data: [raw('"\\ud800"')] }), /surrogate/);
});

test("a response with fractions is parsed once", (t) => {
  const parse = t.mock.method(JSON, "parse");
  equal(parseObject('{"a":[0.30000000000000004,1e-7,1234567890123456.5],"b":"id:1e5"}').a[0], 0.1 + 0.2);
  equal(parse.mock.callCount(), 1);
});

test("only what has changed is rewritten", () => {
  const text = '{ "b": 1.50, "a": [] }', doc = read(text);
  equal([textOf(doc), doc], [text, { data: { b: 1.5, a: [] } }]);
  doc.data.a.push(1);
  equal(textOf(doc), '{"b":1.50,"a":[1]}');
});

test("a value that would change is refused", () => {
  for (const value of [undefined, NaN, 5n, new Date(), new Map(), new (class Price {})(), () => 1, "\ud800", Uint8Array.of(1)]) {
    throws(() => textOf({ data: { a: [value] } }), /Doc\.data\.a\.0:/);
  }
});

test("size and nesting are limited", () => {
  const deepest = JSON.parse("[".repeat(64) + "]".repeat(64));
  textOf({ data: deepest });
  throws(() => textOf({ data: [deepest] }), /64 deep/);
  throws(() => textOf({ data: "é".repeat(2 ** 21) }), /bytes of JSON/);
});

test("numbers are not rounded", () => {
  for (const digits of ["0.12345678901234567890123", "9007199254740993.0", "1e400", "1e-400"]) {
    const doc = read(`{"n":${digits}}`);
    equal(textOf({ ...doc }), `{"n":${digits}}`);
    doc.data.other = 1;
    equal(textOf(doc), `{"n":${digits},"other":1}`);
    doc.data.copy = doc.data.n;
    throws(() => textOf(doc), /data\.copy: .*rounded/);
  }
  equal(textOf(Object.assign(read("[0.10000000000000001]"), { data: [0.1, 1] })), "[0.10000000000000001,1]");
});

test("keys with escapes are told apart", () => {
  for (const key of ["\\", "\n", "\0", '"']) {
    const data = { first: 1, [key]: 2 };
    equal(unmarshal(Doc, marshal(Doc, { data })), { data });
  }
});

test("numbers are found in random texts", (t) => {
  let seed = 1;
  t.diagnostic(`seed ${seed}`);
  const random = (n) => (seed = (seed * 48271) % 2147483647) % n, some = (make) => Array.from({ length: random(4) }, make);
  const text = () => some(() => '\\"1-e,\n\0\u2028'[random(9)]).join(""), number = () => (random(99) - 49) * 10 ** (random(60) - 30);
  const value = () => [text, number, () => true, () => some(value), () => Object.fromEntries(some(() => [text(), value()]))][random(5)]();
  for (const sample of Array.from({ length: 3000 }, value)) equal(parseNumbers(JSON.stringify(sample, null, random(2)), Number), sample);
});

test("a list names the entity that cannot be read", async (t) => {
  const entities = [{ id: "a", state: {} }, { id: "b", state: { "@type": Text.name, value: "/w==" } }];
  t.mock.method(globalThis, "fetch", async () => new Response(JSON.stringify({ entities })));
  await rejects(new Client({ nodes: ["http://127.0.0.1:1"] }).list(app.kind("box", Text)).next(), /box\/b cannot be read/);
});

test("refusals name the way out", () => {
  for (const fields of [() => ({ "a-b": str(1) }), () => ({ a: str(1).repeated().optional() }), () => ({ a: {} }), () => ({ a: oneof({ b: str(1).repeated() }) })]) {
    throws(() => app.message("M", fields()), /JSON field/);
  }
});

const schemaOf = (convert) => ({ "~standard": { version: 1, vendor: "test", validate: (value) => (value === undefined ? { value } : { value: convert(value) }) } });

test("a put loads an unread entry only after reading unknown keys", () => {
  const own = new App("a.v1"), Entry = own.message("Entry", { data: json(1, schemaOf(({ n }) => ({ n }))) }), Go = own.message("Go", {});
  const box = own.kind("box", Go), docs = box.table("docs", Entry), bytes = (key) => new TextEncoder().encode(key);
  box.command(Go, Go, (c) => {
    docs.get(c, "a");
    for (const key of "aaz") docs.put(c, key, { data: { n: 1.5 } }); // a loaded entry, a pending change, and an entry on another page
    return {};
  });
  const run = (data) => {
    const pages = [{ table: "docs", to: bytes("b"), entries: [{ key: bytes("a"), value: { data: marshal(Text, { data }) } }] }];
    return own.runTask({ kind: "box", id: "a", pages, steps: [{ handler: "command", message: { type: Go.name } }] })[0];
  };
  equal(run('{"n":1.50}').entries?.map(({ value }) => unmarshal(Text, value.data).data), ['{"n":1.50}', '{"n":1.50}', '{"n":1.5}']);
  equal(run('{"n":1.50,"x":1}'), { need: { table: "docs", from: bytes("z"), keys: [bytes("z")] } });
});

/** Returns what to store after a schema has read a value and a handler has changed it, and a key that is lost. */
function merged(stored, read, next) {
  const merger = new Merger({ value: next, isTag: () => false, received: new Set(), isEqual: () => false }), root = Part.aligned(stored, read, (kept) => kept);
  merger.add({ root, read, copies: new Map(), isMap: (part) => "s" in part.read });
  return [merger.merged(root), merger.lostKey() ?? merger.lostMember];
}

test("dropped elements are not compared with every new one", () => {
  let reads = 0;
  const list = (length, make) => Array.from({ length }, (_, n) => make(n));
  const olds = list(400, (n) => ({ sku: `old${n}`, price: n, unit: "kg" })), kept = olds.slice(200);
  const batch = list(200, (n) => ({ sku: `new${n}`, get price() { return reads++, n + 0.5; }, unit: "kg" }));
  const storedWith = (unknown) => olds.map(({ sku, price }) => ({ sku, price, ...unknown }));
  for (const stored of [storedWith({}), storedWith({ x: 1 })]) {
    reads = 0;
    const result = merged(stored, olds, [...kept, ...batch]);
    ok(reads < 20 * batch.length, `${reads} reads`);
    equal(result, [[...stored.slice(200), ...batch.map((item) => ({ ...item }))], undefined]);
  }
  equal(merged(storedWith({ x: 1 }), olds, [...kept, ...batch, { ...olds[7], price: -1 }])[1], [7, "x"]);
});

test("filtered elements stay until their array changes", () => {
  const stored = { s: ["expired", "a"], n: 0 }, got = { s: ["a"], n: 0 }, a = { t: "a" }, b = { t: "b" };
  equal(merged(stored, got, { ...got, n: 1 }), [{ ...stored, n: 1 }, undefined]);
  equal(merged(stored, got, { ...got, s: ["a", "b"] }), [{ s: ["a", "b"], n: 0 }, undefined]);
  equal(merged([{ t: "expired" }, { ...a, x: 1 }], [a], [a, b]), [[{ ...a, x: 1 }, b], undefined]);
  equal(merged([{ t: "newer", x: 1 }, a], [a], [a, b])[1], [0, "x"]);
});

test("it is not guessed which of two equal scalars was removed", () => {
  for (const [stored, next, result] of [
    [["gold", "plat", "a"], ["?", "?"], ["gold", "plat"]],
    [["gold", "plat", "a"], ["a"], ["a"]],
    [["gold", "gold", "a"], ["?", "a"], ["gold", "a"]],
  ]) equal(merged(stored, ["?", "?", "a"], next), [result, undefined]);
  equal(merged(["gold", "plat", "a"], ["?", "?", "a"], ["?", "a"])[1], []);
});
