// The schemas of zod and valibot describe JSON fields, and their results reach handlers.
import { deepEqual, equal, match, rejects, throws } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import * as v from "valibot";
import { App, Empty, Reject, Runtime, World, int, json, marshal, nested, oneof, str, unmarshal } from "writ";
import { z } from "zod";

let apps = 0;
const newApp = () => new App(`app${apps++}.v1`);
const Text = newApp().message("Text", { data: str(1) }), Line = newApp().message("Line", { percent: int(1), title: str(2) });
const holder = (...args) => newApp().message("Holder", { data: json(1, ...args) });
const read = (type, data) => unmarshal(type, marshal(Text, { data })), textOf = (type, value) => unmarshal(Text, marshal(type, value)).data;
const percent = z.number().transform((n) => Math.min(n, 50)), escaped = z.string().transform((text) => text.replace(/&/g, "&amp;"));
const warnings = [];
console.warn = (text) => warnings.push(text);

/** Returns what a handler gets and stores. */
function seen(fields, schema, sent) {
  const app = newApp(), type = app.message("M", fields);
  const put = app.kind("box", type).command(type, type, (_, s, cmd) => Object.assign(s, cmd), { schema });
  warnings.length = 0;
  return new World(app).call(put, "a", sent);
}

test("values come back", () => {
  for (const [schema, data] of [
    [z.looseObject({ "a-b": z.union([z.null(), z.number()]) }), { "a-b": null, more: [2n ** 70n] }],
    [z.object({ at: z.date(), or: z.union([z.number(), z.object({ at: z.date() })]), n: z.bigint() }), { at: new Date(5), or: { at: new Date(6) }, n: 5n }],
    [v.object({ at: v.date(), n: v.number() }), { at: new Date(5), n: 1e20 }],
    [z.coerce.date(), new Date(5)],
    [z.string().nullable().default("x"), null],
  ]) deepEqual(seen({ data: json(1, schema) }, undefined, { data }), { data });
});

test("the schema judges input", () => {
  const fields = { inner: nested(1, holder(z.object({ n: z.array(percent), on: z.boolean().default(true) }))) };
  deepEqual(seen(fields, undefined, { inner: { data: { n: [900], extra: 1 } } }).inner.data, { n: [50], on: true });
  throws(() => seen(fields, undefined, { inner: { data: { n: [1, "a"] } } }), /INVALID.*inner\.data\.n\.1/);
  throws(() => seen(fields, undefined, { inner: { data: { n: [9007199254740993n] } } }), /INVALID.*n\.0.*rounded/);
  throws(() => seen({ data: json(1, z.coerce.number()) }, undefined, { data: 9007199254740993n }), /INVALID.*rounded/);
  throws(() => seen({ data: json(1, z.array(z.unknown().transform(Number))) }, undefined, { data: ["NaN"] }), /INVALID.*data\.0.*finite/);
  throws(() => seen({ data: json(1).required() }, undefined, {}), /INVALID.*data.*required/);
});

test("a value that would change is refused", () => {
  for (const [shape, a] of [[{}, 1], [{ a: escaped }, "R&D"], [{ a: z.unknown() }, new Date()], [{ a: z.number().max(50) }, 900]]) {
    throws(() => marshal(holder(z.object(shape)), { data: { a } }), /Holder\.data\.a:/);
  }
});

test("generated defaults are stored", () => {
  const schema = z.object({ id: z.string().default(randomUUID), at: z.number().default(Date.now), tags: z.array(z.string()).default([]) });
  const type = holder(schema), value = read(type, '{"newer":1.50}');
  equal(textOf(type, value), `{"newer":1.50,"id":"${value.data.id}","at":${value.data.at}}`);

  const app = newApp(), Box = app.message("Box", { set: json(1, schema), unset: json(2, schema.prefault({})) }), boxes = app.kind("box", Box);
  const put = boxes.command(Empty, Box, (_, s) => Object.assign(s, { set: {} })), world = new World(app);
  deepEqual(world.call(put, "a", {}), world.get(boxes, "a"));
});

test("a key that reading renames or moves is no default", () => {
  const reversed = z.array(z.object({ note: z.string().optional() })).transform((list) => list.reverse());
  for (const [schema, stored] of [[z.record(z.string().toLowerCase(), z.number()), '{"A": 1}'], [reversed, '[{}, {"note": "a"}]']]) {
    const type = holder(schema);
    equal(textOf(type, read(type, stored)), stored);
  }
});

test("a constant default leaves the text unchanged", () => {
  const constants = { on: z.boolean().default(true), limit: z.number().default(5000), tags: z.array(z.string()).default(["a"]) };
  const type = holder(z.array(z.object(constants))), value = read(type, "[{ }, {}]");
  equal(textOf(type, value), "[{ }, {}]");
  value.data.pop();
  equal(textOf(type, value), "[{}]");

  let draws = 0;
  const mixed = holder(z.object({ ...constants, group: z.string().default(() => (++draws % 8 ? "a" : "b")), day: z.string().default(() => "2026-01-05") }));
  equal(textOf(mixed, read(mixed, "{}")), '{"group":"a","day":"2026-01-05"}');
});

test("a renamed key is known", () => {
  const person = z.preprocess(({ title, ...rest }) => ({ name: title, ...rest }), z.object({ name: z.string(), way: z.string().default("card") }));
  const type = holder(z.array(person));
  const changed = (stored) => {
    const value = read(type, stored);
    value.data[0].name = "c";
    return textOf(type, value);
  };
  equal(changed('[{"title":"a"},{"title":"b"}]'), '[{"name":"c"},{"name":"b"}]');
  for (const value of ["a", "card"]) equal(changed(`[{"title":"a","newer":"${value}"}]`), `[{"name":"c","newer":"${value}"}]`);
});

test("values do not share a default", () => {
  const cart = z.object({ items: z.array(z.string()) }).default({ items: [] });
  read(holder(cart), "").data.items.push("a");
  read(holder(z.object({ cart })), "{}").data.cart.items.push("b");
  deepEqual(cart.parse(undefined), { items: [] });
});

test("unknown keys are kept unless they are removed", () => {
  const schema = z.array(z.object({ city: z.string() })), stored = '[{ "city": "Bonn", "fax": 1 }]', data = [{ city: "Ulm" }];
  const keeps = holder(schema), removes = holder(schema, { removedKeys: ["*.fax"] });
  equal(textOf(keeps, read(keeps, stored)), stored);
  throws(() => textOf(keeps, { ...read(keeps, stored), data }), /data\.0\.fax.*"\*\.fax"/);
  equal(textOf(removes, Object.assign(read(removes, stored), { data })), '[{"city":"Ulm"}]');

  const rebuild = (change) => {
    const app = newApp(), kind = app.kind("box", Empty), table = kind.table("t", keeps);
    kind.command(Empty, Empty, (c) => (table.put(c, "k", { data: change(table.get(c, "k").data) }), {}));
    const pages = [{ table: "t", entries: [{ key: Buffer.from("k"), value: { data: marshal(Text, { data: stored }) } }] }];
    return app.runTask({ kind: "box", id: "a", pages, steps: [{ handler: "command", message: { type: Empty.name } }] })[0];
  };
  equal(unmarshal(Text, rebuild((old) => old).entries[0].value.data).data, stored);
  match(rebuild(() => data).error, /Holder\.data\.0\.fax/);
});

test("a state with unknown keys can be read and changed", () => {
  const app = newApp(), type = holder(z.array(z.object({ city: z.string().optional() })));
  app.kind("box", type).command(Text, type, (_, s, cmd) => ((s.data[0].city = cmd.data), { data: s.data.slice(-1) }), { returnsView: true });
  const state = marshal(Text, { data: '[{"city":"Bonn","fax":1},{}]' });
  const run = (data) => app.runTask({ kind: "box", id: "a", state, steps: [{ handler: "command", message: { type: Text.name, data: marshal(Text, { data }) } }] })[0];
  deepEqual(run("Bonn"), { reply: marshal(Text, { data: "[{}]" }), state: undefined });
  equal(unmarshal(Text, run("Ulm").state).data, '[{"city":"Ulm","fax":1},{}]');
});

test("an unreadable timer or undo fails, so that the node parks it", () => {
  const app = newApp(), type = holder(z.object({ n: z.number() })), message = { type: type.name, data: marshal(Text, { data: "{}" }) };
  app.kind("box", Empty).command(type, Empty, () => ({}));
  match(app.runTask({ kind: "box", id: "a", steps: [{ handler: "command", message, due: 1 }] })[0].error, /Holder\.data\.n: cannot be read/);
});

test("results apply at any depth", () => {
  const line = z.object({ percent, title: z.string().trim() });
  const fields = { list: nested(1, Line).repeated(), map: nested(2, Line).byInt(), one: oneof({ line: nested(3, Line) }), other: int(6) };
  const message = (l) => ({ list: [l, { percent: 1, title: "" }], map: new Map([[7, l]]), one: { case: "line", value: l }, other: 2 });
  const schema = z.object({ list: z.array(line), map: z.record(z.string(), line), one: z.looseObject({ value: line }) });
  deepEqual(seen(fields, schema, message({ percent: 900, title: " a " })), message({ percent: 50, title: "a" }));
  deepEqual(seen({ n: int(1), note: str(2).optional() }, z.object({ n: z.number().positive().catch(1), note: z.string().default("x") }), { n: -500 }), { n: 1, note: "x" });
  match(seen({ id: str(1).optional() }, z.object({ id: z.string().default(randomUUID) }), {}).id, /^.{36}$/);
  deepEqual(warnings, []);
});

test("a result that cannot be applied is invalid, and names its field", () => {
  const fields = { n: int(1), list: nested(2, Line).repeated(), card: str(3), map: str(4).byString() };
  const sent = { n: 900, list: [{ percent: 1, title: "R&D" }], card: "1234", map: new Map([["k", "v"]]) };
  for (const [field, schema] of [
    ["list.0.title", z.object({ n: percent, list: z.array(z.object({ title: escaped })) })],
    ["card", z.object({ n: percent, card: z.string().length(4).transform((text) => text.slice(2)) })],
    ["n", z.object({ n: z.number().transform(String) })],
    ["added", z.object({ added: z.number().default(1) })],
    ["map", v.object({ map: v.record(v.string(), v.literal("x")) })],
  ]) throws(() => seen(fields, schema, sent), { reason: "INVALID", metadata: { field }, detail: /cannot be applied/ });
  const unreadable = z.unknown().transform(() => Object.defineProperty({}, "n", { get: () => JSON.parse("") }));
  throws(() => seen(fields, unreadable, sent), /INVALID.*cannot be applied/);
});

test("a schema refuses neither an undo nor a running saga", () => {
  const app = newApp(), schema = z.object({ percent, title: escaped }), sent = { percent: 900, title: "R&D" }, boxes = app.kind("box", Line);
  const Undo = app.message("Undo", { percent: int(1), title: str(2) }), saga = boxes.saga(Line, Empty, { schema });
  boxes.command(Undo, Line, (_, s, cmd) => Object.assign(s, cmd), { schema: z.never() });
  saga.start(() => saga.finish({}));
  saga.step("next", Empty, (c, s) => (Object.assign(s, saga.command(c)), saga.finish({})));
  const stateAfter = (type, step) => unmarshal(Line, app.runTask({ kind: "box", id: "a", steps: [{ ...step, message: { type: type.name, data: marshal(type, sent) } }] })[0].state);
  deepEqual(stateAfter(Undo, { handler: "command", undo: true }), sent);
  deepEqual(stateAfter(Line, { handler: "saga", saga: { step: "next" } }), { percent: 50, title: "R&D" });
});

test("the elements of a rearranged list are not mixed", () => {
  const fields = { list: nested(1, Line).repeated() }, list = [{ percent: 900, title: "a" }, { percent: 1, title: "b" }];
  const sorted = (line) => z.object({ list: z.array(line).transform((all) => all.sort((a, b) => a.percent - b.percent)) });
  deepEqual(seen(fields, sorted(z.looseObject({ percent })), { list }).list, [list[1], { percent: 50, title: "a" }]);
  throws(() => seen(fields, sorted(z.object({ percent })), { list }), /INVALID.*list.*cannot be applied/);
  deepEqual(seen(fields, z.object({ list: z.array(z.object({ percent })) }), { list }).list, [{ percent: 50, title: "a" }, list[1]]);
});

test("a schema gets nulls and plain objects where it needs them", () => {
  const fields = { a: str(1).optional(), b: str(2).optional(), c: str(3).byString(), d: str(4).byString() }, text = z.string();
  const schema = z.object({ a: text.nullable(), b: text.optional(), c: z.record(text, text.min(1)), d: z.map(text, text) });
  const sent = { a: undefined, b: undefined, c: new Map([["k", "v"]]), d: new Map([["k", "v"]]) };
  deepEqual(seen(fields, z.union([z.null(), schema]), sent), sent);
  throws(() => seen(fields, schema, { c: new Map([["k", ""]]) }), /INVALID.*c\.k/);
  throws(() => seen(fields, z.object({ a: text }), {}), /INVALID.*received undefined/);
  for (const a of [z.coerce.number(), z.coerce.date(), z.union([z.literal("auto"), z.coerce.number()])]) throws(() => seen(fields, z.object({ a }), {}), /INVALID/);
  deepEqual(seen(fields, v.object({ a: v.nullable(v.string()), c: v.map(v.string(), v.string()) }), sent), sent);
});

test("another form of the input neither hides a problem nor evades a rule", () => {
  const fields = { a: str(1).optional(), d: str(2).byString() }, text = z.string(), d = new Map([["k", ""]]);
  for (const schema of [z.object({ d: z.map(text, text.min(1)) }), z.object({ d: z.map(text, z.enum(["x"])) }), v.object({ d: v.map(v.string(), v.literal("x")) })]) {
    throws(() => seen(fields, schema, { d }), /INVALID.*d\.k/);
  }
  const given = ({ a }) => a !== undefined;
  for (const schema of [
    z.object({ a: text.nullish() }).refine(given, { path: ["a"], message: "give it" }),
    v.pipe(v.object({ a: v.nullish(v.string()) }), v.forward(v.check(given, "give it"), ["a"])),
  ]) throws(() => seen(fields, schema, {}), /INVALID.*give it/);
});

test("steps get the approved command, and an undo its own values", async () => {
  const app = newApp(), logs = app.kind("log", Text), schema = z.object({ percent });
  const note = logs.command(Line, Text, (_, s, cmd) => Object.assign(s, { data: `${s.data} ${cmd.percent}` }), { schema });
  const saga = logs.saga(app.message("Place", { percent: int(1) }), Text, { schema });
  const fail = saga.step("fail", Text, (c) => {
    throw new Reject(`SAW_${saga.command(c).percent}`);
  });
  saga.start(() => note.call("b", { percent: 700 }, { undo: note.call("b", { percent: 800 }) }).next(fail));
  const runtime = await Runtime.start(app);
  try {
    await rejects(runtime.call(saga, "a", { percent: 900 }), /SAW_50/);
    equal((await runtime.get(logs, "b")).data, " 50 800");
  } finally {
    await runtime.close();
  }
});
