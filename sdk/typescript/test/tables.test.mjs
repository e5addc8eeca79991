// Tests what tables, World and oversized messages cost, by counting steps and round trips.
import { deepStrictEqual as equal, ok, rejects } from "node:assert/strict";
import { test } from "node:test";
import { App, Client, World, int, marshal, str } from "writ";
import { Heap } from "../dist/heap.js";
import { encodeResults } from "../dist/link.js";
import { Gaps } from "../dist/spans.js";

const app = new App("tables.v1"), Item = app.message("Item", { key: str(1), n: int(2) });
const box = app.kind("box", Item), items = box.table("items", Item);
let script;
const scripted = box.command(Item, Item, (c, s, cmd) => (script(c, cmd), s));

const bytes = (text) => new TextEncoder().encode(text);
const page = (keys, from = "", to = "") => ({
  table: "items", from: bytes(from), to: to ? bytes(to) : undefined, entries: [...keys].map((key) => ({ key: bytes(key), value: { data: marshal(Item, { key }) } })),
});
function run(given, ...pages) {
  script = given;
  return app.runTask({ kind: "box", id: "a", pages, steps: [{ handler: "command", message: { type: Item.name } }] })[0];
}
let seed = 1;
const random = (n) => (seed = (seed * 48271) % 2147483647) % n;

test("getMany asks once", () => {
  let found;
  const lookUp = (c) => {
    items.put(c, "own", {});
    found = [...items.getMany(c, ["x", "b", "own", "m", "x", "c"]).keys()];
  };
  const overlapping = [page("b", "b", "c"), page("b", "a", "d")]; // as a node of 0.13.0 sends them
  equal(run(lookUp, ...overlapping), { need: { table: "items", from: bytes("m"), keys: [bytes("m"), bytes("x")] } });
  run(lookUp, page("x", "m"), ...overlapping);
  equal(found, ["x", "b", "own"]);
});

for (const [reverse, method] of [[false, "after"], [true, "before"]]) {
  test(`taking entries is linear, with reverse: ${reverse}`, (t) => {
    const keys = Array.from({ length: 500 }, (_, i) => String(1000 + i)), taken = [], step = t.mock.method(Gaps.prototype, method);
    run((c) => {
      while (taken.length < keys.length) {
        const [[key]] = items.range(c, "", "", { reverse });
        taken.push(key);
        items.delete(c, key);
      }
    }, page(keys));
    equal(taken, reverse ? keys.toReversed() : keys);
    ok(step.mock.callCount() < 5 * keys.length);
  });
}

test("ranges match a set", () => {
  const result = run((c) => {
    const model = new Set("bdfhj"), draw = () => "abcdefghijk"[random(11)];
    for (let i = 0; i < 1000; i++) {
      const key = draw(), from = draw(), to = draw(), reverse = random(2) === 1;
      if (random(3) === 0) items.put(c, key, {});
      else items.delete(c, key);
      model[items.get(c, key) ? "add" : "delete"](key);
      const want = [...model].filter((k) => from <= k && k < to).sort();
      equal([...items.range(c, from, to, { reverse })].map(([k]) => k), reverse ? want.reverse() : want);
    }
  }, page("fhj", "e"), page("bd", "", "e"));
  equal(result.error, undefined);
});

test("World fires the latest setting of each timer, in order, with few comparisons", (t) => {
  const world = new World(app), fired = [], count = 300, step = t.mock.method(Heap.prototype, "lift");
  script = (c, { key, n }) => {
    if (key) fired.push(n);
    else c.setTimer("bell", Item, { key: "ring", n }, { afterMs: n });
  };
  const delays = Array.from({ length: count }, () => 1 + random(1000));
  for (const [id, n] of delays.entries()) for (const delay of [5000, n]) world.call(scripted, String(id), { n: delay });
  world.advance(10_000);
  equal(fired, delays.flatMap((n) => [n, n]).sort((a, b) => a - b)); // World runs each handler twice
  ok(step.mock.callCount() < 40 * count);
});

test("an oversized result is measured, and commas in a string count for nothing", (t) => {
  t.mock.method(console, "error", () => undefined);
  const sent = (result) => JSON.parse(Buffer.from(encodeResults([[result]])).subarray(8)).results[0][0];
  equal(sent({ entries: Array.from({ length: 100_000 }, (_, i) => ({ table: "t", key: bytes(String(i)) })) }).too_large["entities.Entries"], 100_000);
  ok(sent({ logs: [{ message: '",'.repeat(300_000) }] }).logs);
});

test("a long head is not executed", async () => {
  const client = new Client({ nodes: ["http://127.0.0.1:1"], fetch: async () => new Response("", { status: 431 }) });
  await rejects(client.submit("box", "a".repeat(100_000), "Add", {}), { name: "NotExecutedError", reason: "TOO_LARGE", attempts: 0 });
  await rejects(client.submit("box", "a", "Add", {}), { name: "NotExecutedError", reason: "TOO_LARGE", attempts: 1 });
});
