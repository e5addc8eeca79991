// An object that was read keeps what the handler has not changed, and a new one is stored as it was built.
// WRITES_SEED repeats a run of the generated writes, and WRIT_LONG generates more.
import { deepEqual, equal, match, notDeepEqual, ok, throws } from "node:assert/strict";
import { randomInt } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import * as v from "valibot";
import { App, Empty, json, marshal, nested, replace, str, unmarshal } from "writ";
import { z } from "zod";

const TABLE = JSON.parse(readFileSync("writes.json", "utf8")), ROLES = ["member", "admin"];
const warnings = [];
console.warn = (text) => warnings.push(text);

function stateOf(app, data) {
  return app.message("State", { data: data(1), beside: data(2), items: nested(3, app.message("Item", { name: str(1), data: data(2) })).repeated() });
}

const Texts = stateOf(new App("texts.v1"), str), mapValues = (object, convert) => Object.fromEntries(Object.entries(object).map(([key, item]) => [key, convert(item, key)]));

/** Returns a function that runs a handler, and returns the texts that are then stored, or the error. */
function workerOf(schema) {
  const app = new App("a.v1"), Put = app.message("Put", { data: json(1, schema) });
  let handler;
  app.kind("box", stateOf(app, (number) => json(number, schema))).command(Put, Empty, (_, s, cmd) => (handler(s, cmd.data), {}));
  return (stored, change, sent) => {
    handler = change;
    const state = marshal(Texts, stored), message = { type: Put.name, data: marshal(Texts, { data: JSON.stringify(sent) }) };
    const [result] = app.runTask({ kind: "box", id: "a", state, steps: [{ handler: "command", message }] });
    return result.error ? result : unmarshal(Texts, result.state ?? state);
  };
}

function changed(schema, data, change) {
  const result = workerOf(schema)({ data }, (s) => (s.data = change(s.data) ?? s.data));
  return result.error ?? result.data;
}

const Role = z.enum(ROLES).catch("member"), Member = z.object({ user: z.number(), role: Role }), OWNER = '{"user":7,"role":"owner","x":1}';
const LIBRARIES = {
  zod: [z, { role: Role, currency: z.string().default("EUR") }],
  valibot: [v, { role: v.fallback(v.picklist(ROLES), "member"), currency: v.optional(v.string(), "EUR") }],
};

function schemaOf(name, [lib, own]) {
  const inner = (sort) => schemaOf(sort, [lib, own]);
  if (name.endsWith("[]")) return lib.array(inner(name.slice(0, -2)));
  if (name.endsWith("{}")) return lib.record(lib.string(), inner(name.slice(0, -2)));
  return TABLE.models[name] ? lib.object(mapValues(TABLE.models[name], inner)) : own[name] ?? (name === "string" ? lib.string() : lib.number());
}

/** Evaluates an expression of the table. */
function build(code, roots) {
  const inner = (item) => build(item, roots);
  if (!Array.isArray(code)) return typeof code === "object" ? mapValues(code, inner) : code;
  const [verb, subject, changes] = code;
  if (verb in roots) return subject.split(".").filter(Boolean).reduce((value, key) => value[key], roots[verb]);
  if (verb === "list") return subject.map(inner);
  const verbs = { new: (_, given) => given, map: (given) => given, copy: (old, given) => ({ ...old, ...given }), set: Object.assign, replace };
  return verbs[verb](inner(subject), inner(changes));
}

for (const [library, parts] of Object.entries(LIBRARIES)) {
  for (const { name, type, stored, sent, write, beside, refused, result, resultBeside = "", warns } of TABLE.cases) {
    test(`${library}: ${name}`, () => {
      const work = workerOf(schemaOf(type, parts));
      const change = (s, given) => void ([s.data, s.beside] = [write, beside].map((code) => build(code, { read: s.data, sent: given })));
      warnings.length = 0;
      const [, got] = [1, 2].map(() => work({ data: stored }, change, sent));
      if (refused) return match(got.error ?? got.data, new RegExp(`State\\.data\\.${refused}: .*replace\\(\\)`));
      deepEqual([got.error, got.data, got.beside], [undefined, result, resultBeside]);
      deepEqual(warnings.map((text) => text.includes("replace(")), warns ? [true] : []);
    });
  }
}

test("only an object that itself hides something is marked", () => {
  const app = new App("a.v1"), at = z.coerce.date();
  const type = app.message("M", { data: json(1, z.object({ n: z.number(), on: z.boolean().default(true), at, members: z.array(Member), roles: z.record(z.string(), z.object({ role: Role })) })) });
  const data = `{"n":1.50,"at":"2027-01-01T00:00:00Z","members":[{"user":1,"role":"admin"},${OWNER}],"roles":{"a":{"role":"owner"}}}`;
  const read = () => unmarshal(type, marshal(Texts, { data })), { data: value } = read();
  deepEqual([value, value.members, ...value.members, value.roles, value.roles.a].map((part) => Object.getOwnPropertySymbols(part).length), [0, 0, 0, 1, 0, 1]);
  deepEqual(read(), read());
  notDeepEqual(value.members[1], { user: 7, role: "member" });
});

test("Object.assign passes the mark on, and structuredClone does not", () => {
  equal(changed(Member, OWNER, (old) => Object.assign({}, old, { user: 8 })), OWNER.replace("7", "8"));
  equal(changed(Member, OWNER, (old) => Object.assign(old, replace(old, { role: "member" }))), OWNER.replace("owner", "member"));
  match(changed(Member, OWNER, (old) => Object.assign(structuredClone(old), { user: 8 })), /data\.x: is stored/);
});

test("a map is told from an object that takes any key, and from another variant", () => {
  const rebuilt = (old) => Object.fromEntries([...Object.entries(old), ["b", "admin"]]);
  for (const [schema, role] of [
    [z.record(z.string().length(1), Role), "owner"],
    [v.record(v.picklist(["a", "b"]), LIBRARIES.valibot[1].role), "owner"],
    [z.record(z.string(), Role).catch({}), "owner"],
    [z.looseObject({ a: Role.optional() }), "member"],
  ]) equal(changed(schema, '{"a":"owner"}', rebuilt), `{"a":"${role}","b":"admin"}`);
  const variant = (way, data) => z.object({ way: z.literal(way), data });
  const work = workerOf(z.discriminatedUnion("way", [variant("map", z.record(z.string(), Role)), variant("object", z.object({ a: Role, b: Role.optional() }))]));
  for (const [way, role] of [["map", "owner"], ["object", "member"]]) {
    const { data } = work({ data: `{"way":"${way}","data":{"a":"owner"}}` }, (s) => (s.data.data = rebuilt(s.data.data)));
    equal(JSON.parse(data).data.a, role);
  }
});

test("objects that a schema shares, and those of a class, keep their text", () => {
  class Seat {
    constructor(given) {
      Object.assign(this, given);
    }
  }
  for (const [item, items] of [[Member.catch({ user: 0, role: "member" }), '{"a":1},{"b":2}'], [Member.transform((given) => new Seat(given)), OWNER]]) {
    const stored = `{"n":0,"items":[${items}]}`;
    equal(changed(z.object({ n: z.number(), items: z.array(item) }), stored, (old) => ({ ...old, n: 1 })), stored.replace(":0", ":1"));
  }
});

test("a sorting schema gives no object the text of another", () => {
  const sorted = z.array(Member).transform((members) => members.sort((a, b) => a.user - b.user));
  const stored = [3, 2, 1].map((user) => ({ user, role: user === 2 ? "admin" : "owner", x: user }));
  deepEqual(JSON.parse(changed(sorted, JSON.stringify(stored), (old) => old.slice(0, 2))), [stored[2], stored[1]]);
});

test("replace stores the JSON field of a message, and refuses what is no object", () => {
  const { items } = workerOf(Role)({ items: Array(2).fill({ name: "a", data: '"owner"' }) }, (s) => {
    s.items = [replace(s.items[0], { data: "member" }), replace(s.items[1], { name: "b" })];
  });
  deepEqual(items.map(({ data }) => data), ['"member"', '"owner"']);
  for (const old of [[], new Map(), undefined]) throws(() => replace(old, {}), /takes an object/);
});

test("a copy in a table is new while its original stays", () => {
  const app = new App("a.v1"), Holder = app.message("Holder", { data: json(1, Member) }), box = app.kind("box", Holder), table = box.table("t", Holder);
  box.command(Empty, Empty, (c, s) => {
    const copies = [table.get(c, "a"), s].map(({ data }) => ({ data: { ...data, user: 8 } }));
    for (const keys of ["bc", "de"]) {
      copies.forEach((copy, i) => table.put(c, keys[i], copy));
      table.delete(c, "a");
      s.data = undefined;
    }
    return {};
  });
  const data = marshal(Texts, { data: OWNER }), pages = [{ table: "t", entries: [{ key: Buffer.from("a"), value: { data } }] }];
  const [{ entries }] = app.runTask({ kind: "box", id: "a", state: data, pages, steps: [{ handler: "command", message: { type: Empty.name } }] });
  const kept = OWNER.replace("7", "8"), built = '{"user":8,"role":"member"}';
  deepEqual(entries.filter(({ value }) => value).map(({ value }) => unmarshal(Texts, value.data).data), [built, built, kept, kept]);
});

/** Changes a value at random, and the JSON that must then be stored. Its few values make objects resemble. */
class Writer {
  constructor(seed) {
    Object.assign(this, { state: seed, serial: 0, hasBuilt: false, mustRefuse: false });
    for (let n = 0; n < 3; n++) this.below(2);
  }

  below(n) {
    this.state = (this.state * 48271) % 2147483647;
    return Math.floor(this.state / 7) % n;
  }

  pick(list) {
    return list[this.below(list.length)];
  }

  sample(depth, hides) {
    const serial = ++this.serial, role = [hides ? `owner${serial}` : "member", ...ROLES];
    const items = Array.from({ length: depth ? this.below(5) : 0 }, () => this.sample(depth - 1, hides)), child = items.pop() ?? null;
    const node = { id: this.pick(["", `id${serial}`]), n: this.below(2), role: this.pick(role), roles: [this.pick(role)], child, named: items.length > 0 ? { k: items.pop() } : {}, items };
    return hides && this.below(10) < 3 ? { ...node, x: serial } : node;
  }

  fresh() {
    const tree = { ...this.sample(1, false), n: 2 }; // so that the whole value is not equal
    this.hasBuilt = true;
    return [structuredClone(tree), tree];
  }

  change(node, stored, hasPlace) {
    const way = this.pick(Object.entries({ leave: 3, set: 4, copy: 4, replace: 3, rebuild: 2, exchange: 1 }).flatMap(([name, weight]) => Array(weight).fill(name)));
    if (way === "leave") return [node, stored];
    const isTwin = way === "rebuild" && stored.id !== "";
    this.mustRefuse ||= hasPlace && ["rebuild", "exchange"].includes(way) && "x" in stored && !isTwin;
    if (way === "exchange") return this.fresh();
    const [values, trees] = this.changeParts(node, stored, hasPlace);
    if (way === "rebuild") {
      const given = { id: node.id, role: node.role, roles: [...node.roles] };
      this.hasBuilt = true;
      return [{ ...given, ...values }, { ...given, ...trees, ...(isTwin && "x" in stored && { "x?": stored.x }) }];
    }
    const named = way === "replace" && this.below(2) ? { role: node.role } : {};
    if (way === "replace") return [replace(node, { ...values, ...named }), { ...stored, ...trees, ...named }];
    [values.roles, trees.roles] = [node, stored].map(({ roles }) => [...roles, "admin"]);
    return [way === "copy" ? { ...node, ...values } : Object.assign(node, values), { ...stored, ...trees }];
  }

  /** Returns new values for a node's number and its inner nodes, and their JSON. */
  changeParts(node, stored, hasPlace) {
    const child = node.child ? this.change(node.child, stored.child, hasPlace) : [null, null];
    const named = mapValues(node.named, (item, key) => this.change(item, stored.named[key], hasPlace));
    const items = node.items.flatMap((item, i) => (this.below(10) ? [this.change(item, stored.items[i], false)] : []));
    if (this.below(10) < 3) items.splice(this.below(items.length + 1), 0, this.fresh());
    if (this.below(10) < 3) items.reverse();
    return [0, 1].map((i) => ({ n: node.n + 2, child: child[i], named: mapValues(named, (pair) => pair[i]), items: items.map((pair) => pair[i]) }));
  }
}

/** Decides the keys that an object with an equal id keeps, if its place is known. */
function settled(expected, got) {
  if (typeof expected !== "object" || !expected || !got) return expected;
  if (Array.isArray(expected)) return expected.map((item, i) => settled(item, got[i]));
  const { "x?": x, ...rest } = mapValues(expected, (item, key) => settled(item, got[key]));
  return x && "x" in got ? { ...rest, x } : rest;
}

test("nothing is inherited, and nothing vanishes", (t) => {
  const Inner = z.lazy(() => Node);
  const Node = z.object({ id: z.string(), n: z.number(), role: Role, roles: z.array(Role), child: Inner.nullable(), named: z.record(z.string(), Inner), items: z.array(Inner) });
  const first = Number(process.env.WRITES_SEED || randomInt(1, 2 ** 30)), count = process.env.WRIT_LONG ? 5000 : 200, work = workerOf(Node);
  t.diagnostic(`WRITES_SEED ${first}`);
  let accepted = 0;
  for (let seed = first; seed < first + count; seed++) {
    const writer = new Writer(seed), stored = writer.sample(3, true), where = `WRITES_SEED ${seed}`;
    let expected;
    const { error, data } = work({ data: JSON.stringify(stored) }, (s) => ([s.data, expected] = writer.change(s.data, stored, true)));
    if (error) {
      ok(writer.hasBuilt && /\.x: is stored/.test(error), `${where}: ${error}`);
      continue;
    }
    deepEqual({ [where]: JSON.parse(data) }, { [where]: settled(expected, JSON.parse(data)) });
    ok(!writer.mustRefuse, where);
    accepted++;
  }
  ok(accepted > count / 2, `${accepted} writes were accepted`);
});
