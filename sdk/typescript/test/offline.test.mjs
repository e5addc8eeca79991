// Compares a table with a Map, over the steps of one task and over the calls of a World.
import { deepStrictEqual as equal } from "assert";
import { App, World, int, marshal, str, nested } from "writ";

const app = new App("model.v1");
const Item = app.message("Item", { key: str(1), n: int(2) });
const Put = app.message("Put", { items: nested(1, Item).repeated() });
const box = app.kind("box", Put);
const table = box.table("items", Item);
const change = box.command(Put, Put, (c, s, { items }) => {
  for (const item of items) {
    s.items = [...s.items.filter(({ key }) => key !== item.key), ...(item.n ? [item] : [])].sort((a, b) => a.key.length - b.key.length);
    if (item.n) table.put(c, item.key, item);
    else table.delete(c, item.key);
    equal(table.get(c, item.key), item.n ? item : undefined);
    equal([...table.range(c)].map(([, value]) => value), s.items);
  }
  return s;
});

let seed = 1;
const random = (n) => (seed = (seed * 48271) % 2147483647) % n;
const puts = Array.from({ length: 20 }, () => ({ items: Array.from({ length: 6 }, () => ({ key: "k".repeat(random(12)), n: random(3) })) }));
const world = new World(app);
for (const put of puts) world.call(change, "a", put);
const steps = puts.map((put) => ({ handler: "command", message: { type: Put.name, data: marshal(Put, put) } }));
const results = app.runTask({ kind: "box", id: "a", pages: [{ table: "items" }], steps });
equal(results.map(({ error, need }) => error || need), puts.map(() => undefined));
