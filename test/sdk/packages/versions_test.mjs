// Two versions of a schema take turns on one entity, and only what a handler changes may change.
// VERSIONS_SEED repeats a run of the generated pairs, and WRIT_LONG generates more.
import { deepEqual, equal, match, ok } from "node:assert/strict";
import { randomInt, randomUUID } from "node:crypto";
import { test } from "node:test";
import * as v from "valibot";
import { App, Empty, World, json, marshal, nested, replace, str, unmarshal } from "writ";
import { z } from "zod";

function stateOf(app, data) {
  const Item = app.message("Item", { name: str(1), data: data(2) });
  return app.message("State", { data: data(1), items: nested(2, Item).repeated(), byName: nested(3, Item).byString() });
}

const Texts = stateOf(new App("texts.v1"), str);

/** Returns a function that runs a handler, and returns the texts that are then stored, or the error. */
function workerOf(schema, options) {
  const app = new App("a.v1");
  let handler;
  app.kind("box", stateOf(app, (number) => json(number, schema, options))).command(Empty, Empty, (_, s) => (handler(s), {}));
  return (stored, change) => {
    handler = change;
    const state = marshal(Texts, stored), [result] = app.runTask({ kind: "box", id: "a", state, steps: [{ handler: "command", message: { type: Empty.name } }] });
    return result.error ?? unmarshal(Texts, result.state ?? state);
  };
}

/** Returns the text after a change, which is made in place or returns a new value, or else the error. */
function changed(schema, data, change, options) {
  const result = workerOf(schema, options)({ data }, (s) => (s.data = change(s.data) ?? s.data));
  return result.data ?? result;
}

const setting = (values) => (old) => void Object.assign(old, values);
const MEMBERS = ["free", "gold"], CONTAINERS = ["object", "list", "map"];

/** Generates the versions of a schema, their values and their changes. A shape lists the keys of an object. */
class Pairs {
  constructor(seed) {
    this.state = seed;
    this.below(2);
  }

  below(n) {
    this.state = (this.state * 48271) % 2147483647;
    return Math.floor(this.state / 7) % n;
  }

  pick(list) {
    return list[this.below(list.length)];
  }

  shape(depth) {
    return Array.from({ length: 2 + this.below(4) }, (_, n) => {
      const sort = this.pick(["number", "flag", "member", ...(depth ? CONTAINERS : [])]);
      return { key: sort + n, sort, versions: this.pick([[0, 1], [0, 1], [0], [1]]), inner: CONTAINERS.includes(sort) && this.shape(depth - 1) };
    });
  }

  schema(shape, version) {
    const of = {
      number: () => z.number().default(10 * version),
      flag: () => z.boolean().default(version === 1),
      member: () => z.enum(["unknown", ...MEMBERS.slice(0, version + 1)]).catch("unknown").default(MEMBERS[version]),
      object: (inner) => inner.optional(),
      list: (inner) => z.array(inner).default([]),
      map: (inner) => z.record(z.string(), inner).default({}),
    };
    return z.object({ name: z.string(), ...Object.fromEntries(known(shape, version).map(({ key, sort, inner }) => [key, of[sort](inner && this.schema(inner, version))])) });
  }

  scalar(sort, version) {
    return { number: this.below(1e6) / 8, flag: this.below(2) === 1, member: MEMBERS[version] }[sort];
  }

  sample(shape, version) {
    const value = { name: `n${this.state}` };
    for (const { key, sort, inner } of known(shape, version).filter(() => this.below(5))) {
      const items = inner && Array.from({ length: sort === "object" ? 1 : 1 + this.below(3) }, () => this.sample(inner, version));
      value[key] = !inner ? this.scalar(sort, version) : { object: items[0], list: items, map: Object.fromEntries(items.map((item) => [item.name, item])) }[sort];
    }
    this.below(2);
    return value;
  }

  /** Makes one change in a value and in plain JSON. It returns the value, or a changed copy. */
  change(shape, version, value, expected, copies) {
    if (known(shape, version).length === 0) return value;
    const { key, sort, inner } = this.pick(known(shape, version)), fresh = () => this.schema(inner, version).parse(this.sample(inner, version));
    const before = { ...expected };
    let item = copies && sort === "list" ? [...value[key]] : copies && sort === "map" ? { ...value[key] } : value[key];
    if (!inner) {
      item = this.scalar(sort, version);
      if (item !== value[key]) expected[key] = item;
    } else if (sort === "object") {
      if (item && this.below(10)) item = this.change(inner, version, item, expected[key], copies);
      else if (item) item = void delete expected[key];
      else expected[key] = structuredClone((item = fresh()));
    } else if (Object.keys(item).length === 0 || this.below(5) === 0) {
      const added = fresh(), at = sort === "list" ? this.below(item.length + 1) : added.name;
      for (const [container, element] of [[item, added], [(expected[key] ??= sort === "list" ? [] : {}), structuredClone(added)]]) {
        if (sort === "list") container.splice(at, 0, element);
        else container[at] = element;
      }
    } else {
      const at = this.pick(Object.keys(item)), action = this.below(7);
      if (action < 5) item[at] = this.change(inner, version, item[at], expected[key][at], copies);
      for (const container of action < 5 ? [] : [item, expected[key]]) {
        if (sort === "map") delete container[at];
        else if (action === 5) container.splice(at, 1);
        else container.reverse();
      }
    }
    if (copies && !hides(shape, version, before)) { // the spread has no mark, so it is stored with its defaults
      for (const [name, part] of Object.entries({ ...value, [key]: item })) if (part !== undefined) expected[name] ??= structuredClone(part);
    }
    return copies ? { ...value, [key]: item } : Object.assign(value, { [key]: item });
  }
}

const known = (shape, version) => shape.filter(({ versions }) => versions.includes(version));
const hides = (shape, version, stored) => shape.some(({ key, versions }) => key in stored && (!versions.includes(version) || (version === 0 && stored[key] === "gold")));

test("only what a handler changes is changed", (t) => {
  const first = Number(process.env.VERSIONS_SEED || randomInt(1, 2 ** 30));
  t.diagnostic(`VERSIONS_SEED ${first}`);
  for (let seed = first; seed < first + (process.env.WRIT_LONG ? 150 : 8); seed++) {
    const pairs = new Pairs(seed), shape = pairs.shape(3), workers = [0, 1].map((version) => workerOf(pairs.schema(shape, version)));
    const expected = Array.from({ length: 4 }, () => pairs.sample(shape, pairs.below(2)));
    let stored = { data: JSON.stringify(expected[0]), items: expected.slice(1).map((item) => ({ data: JSON.stringify(item) })) };
    for (let turn = 0; turn < 20; turn++) {
      const version = pairs.below(2), at = pairs.below(4), copies = pairs.below(2) === 1, where = `VERSIONS_SEED ${seed}, turn ${turn}`;
      stored = workers[version](stored, (s) => {
        const values = [s, ...s.items].map(({ data }) => data);
        values[at] = pairs.change(shape, version, values[at], expected[at], copies);
        Object.assign(s, { data: values[0], items: values.slice(1).map((data) => ({ data })) });
      });
      ok(stored.items, `${where}: ${stored}`);
      deepEqual({ [where]: [stored, ...stored.items].map(({ data }) => JSON.parse(data)) }, { [where]: expected });
    }
  }
});

const Account = z.object({ name: z.string(), plan: z.enum(["free", "unknown"]).catch("unknown") });

test("a migration is not applied twice", () => {
  const migrate = (old) => (old.v === 2 ? old : { ...old, v: 2, price: old.price * 100 });
  const price = z.preprocess(migrate, z.object({ v: z.number(), price: z.number(), name: z.string().optional() }));
  equal(changed(price, '{"v":1,"price":12,"x":1}', setting({ name: "a" })), '{"v":1,"price":12,"x":1,"name":"a"}');
  equal(changed(price, '{"v":1,"price":12}', setting({ price: 1300 })), '{"v":2,"price":1300}');
  match(changed(price, '{"v":1,"price":12,"x":1}', setting({ price: 1300 })), /data\.x: is stored/);
});

test("an unrelated object or another variant inherits nothing", () => {
  const bob = { name: "bob", plan: "free" };
  match(changed(Account, '{"name":"ann","plan":"gold","x":1}', () => bob), /data\.x: is stored/);
  equal(changed(Account, '{"name":"ann","plan":"gold"}', () => bob), JSON.stringify(bob));
  const variants = (lib) => ["card", "cash"].map((way) => lib.object({ way: lib.literal(way), owner: lib.string() }));
  for (const schema of [z.discriminatedUnion("way", variants(z)), z.union(variants(z)), v.variant("way", variants(v)), v.union(variants(v))]) {
    const card = '{"way":"card","owner":"ann","x":1}';
    for (const change of [setting({ way: "cash" }), (old) => ({ ...old, way: "cash" }), () => ({ way: "card", owner: "bob" })]) {
      match(changed(schema, card, change), /data\.x: is stored/);
    }
    equal(changed(schema, card, setting({ owner: "bob" })), card.replace("ann", "bob"));
  }
  const status = z.object({ status: z.union([z.literal("open"), z.literal("paid")]) });
  equal(changed(status, '{"status":"open","x":1}', setting({ status: "paid" })), '{"status":"paid","x":1}');
});

test("a copy with another count is the same object", () => {
  equal(changed(z.object({ n: z.number() }), '{"n":1,"x":1}', (old) => ({ ...old, n: 2 })), '{"n":2,"x":1}');
});

test("elements keep their text", () => {
  const [ann, bob, cy] = ["ann", "bob", "cy"].map((name, n) => `{"name":"${name}","plan":"gold","x":${n}}`);
  const dan = { name: "dan", plan: "unknown" }, list = (change) => changed(z.array(Account), `[${ann},${bob},${cy}]`, change);
  equal(list((old) => old.map((account) => ({ ...account })).reverse()), `[${cy},${bob},${ann}]`);
  match(list((old) => structuredClone(old).reverse()), /data\.\d\.x: is stored/);
  equal(list((old) => [...old.slice(1), dan]), `[${bob},${cy},${JSON.stringify(dan)}]`);
  equal(list((old) => old.slice(1).reverse().map((account) => ({ ...account, plan: "free" }))), `[${cy},${bob}]`.replace(/gold/g, "free"));
  match(list((old) => [old[0], { name: "dan", plan: "free" }, old[2]]), /data\.1\.x: is stored/);
  const lists = z.record(z.string(), z.array(Account));
  equal(changed(lists, `{"a":[${ann}]}`, (old) => void (old.b = [old.a.pop()])), `{"a":[],"b":[${ann}]}`);
  equal(changed(z.record(z.string(), Account), `{"a":${ann},"b":${bob},"c":${cy}}`, ({ b }) => ({ b: { ...b } })), `{"b":${bob}}`);
  const filtered = z.array(z.string()).transform((items) => items.filter((item) => item !== "new"));
  equal(changed(filtered, '["a","new","b"]', (old) => [...old, "c"]), '["a","b","c"]');
  const named = z.preprocess((items) => items.filter((item) => item.name), z.array(Account));
  match(changed(named, '[{"x":1},{"name":"a"}]', (old) => [...old, dan]), /data\.0\.x: is stored/);
});

test("removed keys are gone, and renames apply to untouched parts", () => {
  const renamed = z.preprocess(({ user, ...rest }) => ({ owner: user, ...rest }), z.object({ owner: Account, n: z.number().default(0) }));
  const stored = '{"user":{"name":"a","plan":"gold","fax":1,"x":2},"n":5}';
  equal(changed(renamed, stored, (old) => void delete old.n, { removedKeys: ["owner.fax"] }), '{"owner":{"name":"a","plan":"gold","x":2}}');
  equal(changed(undefined, '{"a":1.50,"b":2,"c":3}', ({ a }) => ({ b: 2, a })), '{"b":2,"a":1.50}');
});

test("only a handler masks a stored value", () => {
  const mask = (card) => `**${card.slice(-2)}`;
  for (const [card, stored] of [[z.string().transform(mask), "4242"], [z.string(), "**42"]]) {
    equal(changed(z.object({ card }), '{"card":"4242","x":1}', (old) => void (old.card = mask(old.card))), `{"card":"${stored}","x":1}`);
  }
});

test("a new element gets its defaults", () => {
  const schema = z.array(z.object({ n: z.number(), on: z.boolean().default(true), id: z.string().default(randomUUID) }));
  match(changed(schema, '[{"n":1,"id":"a","x":1}]', (old) => [...old, { n: 2 }]), /^\[{"n":1,"id":"a","x":1},{"n":2,"on":true,"id":"[^"]{36}"}]$/);
});

test("rebuilt messages keep their texts", () => {
  const text = (name, x) => `{"name":"${name}","plan":"gold","x":"${x}"}`, items = [..."abc"].map((name) => ({ name, data: text("n", name) }));
  const rebuilt = ({ name, data }) => ({ name, data: { ...data, name: "m" } });
  const stored = workerOf(Account)({ items, byName: new Map([["k", items[0]]]) }, (s) => {
    s.items = s.items.slice(1).reverse().map(rebuilt);
    s.byName.set("k", rebuilt(s.byName.get("k")));
  });
  deepEqual([...stored.items, stored.byName.get("k")].map(({ data }) => data), [..."cba"].map((x) => text("m", x)));
});

test("a rebuilt message cannot drop an unknown key", () => {
  const items = [..."abc"].map((name) => ({ name, data: `{"name":"${name}","x":1}` })), fresh = (name) => ({ name, data: { name: "z", plan: "free" } });
  const work = (change) => workerOf(Account)({ items, byName: new Map([["k", items[0]]]) }, change);
  for (const change of [
    (s) => (s.items[1] = fresh("b")),
    (s) => (s.items[1] = fresh("z")),
    (s) => (s.items = s.items.map(({ name, data }) => ({ name: `${name}2`, data: { name: `${data.name}2`, plan: "free" } }))),
    (s) => (s.items[0] = fresh("z")), // another message has the same text
    (s) => s.byName.set("k", fresh("z")),
  ]) match(String(work(change)), /data\.x: is stored/, String(change));
  for (const [change, kept] of [
    [(s) => (s.items = [...s.items.slice(1), fresh("d")]), 2],
    [(s) => s.items.splice(1, 1), 2],
    [(s) => (s.items = [Object.assign(s.items[1], { name: "y", data: Object.assign(s.items[1].data, { name: "y" }) })]), 1],
    [(s) => (s.items = s.items.map(({ name, data }) => ({ name: `${name}2`, data: { ...data, name: `${name}2` } }))), 3],
    [(s) => (s.items = s.items.map(({ data }) => ({ name: "same", data })).reverse()), 3],
  ]) {
    const result = work(change);
    equal(result.items?.filter(({ data }) => data.includes('"x"')).length ?? result, kept, String(change));
  }
});

test("one of two members that read as equal cannot be removed", () => {
  const schema = z.object({ plans: z.array(Account.shape.plan) }), stored = '{"plans":["gold","platinum","free"]}';
  match(changed(schema, stored, (old) => void old.plans.shift()), /data\.plans: has different stored members.*replace/);
  equal(changed(schema, stored, (old) => void old.plans.pop()), '{"plans":["gold","platinum"]}');
  equal(changed(schema, stored, (old) => ({ plans: old.plans.filter((plan) => plan !== "unknown") })), '{"plans":["free"]}');
  equal(changed(schema, stored, (old) => replace(old, { plans: old.plans.slice(1) })), '{"plans":["unknown","free"]}');
});

test("raw JSON keeps its digits beside defaults, and is validated", () => {
  const schema = z.object({ price: z.number(), on: z.boolean().default(true) });
  equal(changed(schema, "", () => ({ price: JSON.rawJSON("19.90") })), '{"price":19.90,"on":true}');
  equal(changed(schema, '{"price":1,"x":1}', (old) => ({ ...old, price: JSON.rawJSON("19.90") })), '{"price":19.90,"x":1}');
  match(changed(schema, "", () => ({ price: JSON.rawJSON("true") })), /data\.price/);
});

test("a generated false or 0 is stored, even if another value is rare", () => {
  let flags = 0, numbers = 0;
  const schema = z.object({ on: z.boolean().default(() => ++flags % 100 === 0), n: z.number().default(() => Number(++numbers % 100 === 0)), off: z.boolean().default(false) });
  equal(changed(schema, '{"x":false}', () => undefined), '{"x":false,"on":false,"n":0}');
});

test("a client warns once for each field that the handler gets changed", (t) => {
  const warn = t.mock.method(console, "warn", () => undefined), app = new App("a.v1");
  const limit = z.object({ spend_limit: z.number().default(1000) }).transform((given) => ({ spendLimit: given.spend_limit }));
  const Put = app.message("Put", { limit: json(1, limit), name: json(2, z.string().trim()), same: json(3, z.object({ on: z.boolean().default(true) })) });
  const put = app.kind("box", Texts).command(Put, Texts, (_, s, cmd) => Object.assign(s, { data: cmd.name })), world = new World(app);
  for (const id of "ab") equal(world.call(put, id, { limit: { spendLimit: 50 }, name: " a ", same: {} }).data, "a");
  deepEqual(warn.mock.calls.map((call) => /get (\S+)/.exec(call.arguments[0])[1]), ["a.v1.Put.limit.spendLimit", "a.v1.Put.name"]);
});

function call(schema, reply, request = "") {
  const app = new App("a.v1"), M = app.message("M", { data: json(1, schema) });
  app.kind("box", Empty).sink("vendor", M, M, { worker: { unknown: "park" } }).function(() => ({ data: reply }));
  return app.runCall({ sink: "vendor", source: { kind: "box" }, timeout: 30e6, message: { type: M.name, data: marshal(Texts, { data: request }) } }, true);
}

test("an unexpected reply is kept, unless it would change", async () => {
  const secret = new (class Secret { toJSON = () => "***"; })();
  for (const [schema, value, kept] of [
    [z.date(), new Date(0), true], [z.bigint(), 5n, true], [z.object({}), { more: 1 }, true], [z.unknown(), new Date(0), false], [z.string(), secret, false], [z.number(), NaN, false],
  ]) {
    for (const tier of ["new", "default"]) {
      const result = await call(z.object({ tier: z.literal("default"), value: schema }), { tier, value });
      deepEqual([Boolean(result.reply), Boolean(result.unencodable)], [kept, !kept], `${tier} ${String(value)}`);
    }
  }
  ok((await call(z.string().transform((text) => text.replace(/&/g, "&amp;")), "R&D")).unencodable);
});

test("an unreadable request is not sent", async () => {
  const { reason, message, unreachable } = (await call(Account, undefined, "{}")).not_yet;
  deepEqual([reason, unreachable], ["UNREADABLE_REQUEST", true]);
  match(message, /data\.name/);
});
