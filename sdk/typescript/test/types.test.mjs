// Tests declared types without a node.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { App, Source, World, date, decimal, int, literal, marshal, oneof, str, unmarshal, uuid } from "writ";

const holder = (value) => new App("a.v1").message("Holder", { value });
const spellings = JSON.parse(readFileSync("../testdata/spellings.json", "utf8"));
for (const type of [decimal, uuid, date]) {
  for (const [value, wanted] of Object.entries(spellings[type.name.toUpperCase()])) {
    const read = () => unmarshal(holder(type(1)), marshal(holder(str(1)), { value })).value;
    if (wanted) assert.equal(read(), wanted);
    else assert.throws(read, /must be/, value);
  }
}
assert.throws(() => marshal(holder(decimal(1)), { value: "9,90" }), /must be a decimal/);
assert.throws(() => literal(1, ["a"], { formerNames: { b: ["c"] } }), /formerNames/);
assert.throws(() => literal(1, ["a", "b"], { formerNames: { a: ["b"] } }), /twice/);

const shop = new App("a.v1");
const Pay = shop.message("Pay", { total: decimal(1).required(), by: oneof({ card: str(2), points: int(3) }).required(), plans: literal(4, ["a"]).byString() });
const pay = shop.kind("order", Pay).command(Pay, Pay, (_, state, command) => Object.assign(state, command));
const world = new World(shop), valid = { total: "0", by: { case: "points", value: 0 } };
assert.equal(world.call(pay, "id", valid).total, "0");
assert.throws(() => world.call(pay, "id", { ...valid, total: "" }), /total.*required/);
assert.throws(() => world.call(pay, "id", { total: "1" }), /by.*required/);
assert.throws(() => world.call(pay, "id", { ...valid, plans: new Map([["k", "b"]]) }), /must be one of a/);

function manifest(names, options) {
  const app = new App("a.v1", { emitsTo: names }), settings = { custom: Object.fromEntries(names.map((name) => [name, 0])) };
  const M = app.message("M", { value: literal(1, names, { default: "a" }) });
  for (const kind of names.map((name) => app.kind(name, M))) {
    kind.command(M, M, (_, state) => state, { ...options, sources: names, routes: names.map((name) => new Source("s", settings).route(name, settings)) });
    for (const name of names) {
      kind.sink(name, M, M, settings);
      kind.table(name, M);
      kind.schedule("id", name, M, {}, { everyMs: 1000, catchUp: "once", tenants: names });
    }
  }
  return app.manifest();
}
assert.equal(manifest(["a", "b"]), manifest(["b", "a"], { private: false, formerNames: [] }));
