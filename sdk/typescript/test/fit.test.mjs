// Tests that the library takes what JavaScript programs usually write, and names the fix if it cannot.
import assert from "node:assert/strict";
import process from "node:process";
import test from "node:test";
import { App, Client, Empty, World, int } from "writ";

function declare() {
  const app = new App("fit.v1"), Count = app.message("Count", { n: int(1) });
  return { app, Count, kind: app.kind("count", Count) };
}

test("a handler or a receiver returns nothing for an empty reply", () => {
  const { app, Count, kind } = declare(), log = kind.sink("log", Count, Empty);
  const flow = kind.saga(app.message("Flow", {}), Empty);
  flow.start(() => flow.finish());
  const add = kind.command(Count, Empty, (c, s, cmd) => {
    if (!flow.running(c)) log.emit(c, c.id, cmd);
  });
  const forget = kind.command(Empty, Count, () => {});
  log.onAnswer((c, s, { request }) => void (s.n += request.n));
  const world = new World(app);
  world.answer(log, () => {});
  assert.deepEqual(world.call(add, "a", { n: 2 }), {});
  world.quiesce();
  assert.equal(world.get(kind, "a").n, 2);
  assert.throws(() => world.call(forget, "a", {}), /returned nothing: return a fit.v1.Count, or declare Empty/);
});

test("a client finds its address in WRIT_URL", (t) => {
  t.after(() => delete process.env.WRIT_URL);
  process.env.WRIT_URL = "http://a.test:1, http://b.test:2";
  assert.deepEqual(new Client().cluster.nodes, ["http://a.test:1", "http://b.test:2"]);
  assert.deepEqual(new Client({ nodes: ["http://c.test:3"] }).cluster.nodes, ["http://c.test:3"]);
  assert.throws(() => new Client({ nodes: [] }), TypeError);
  delete process.env.WRIT_URL;
  assert.throws(() => new Client({ timeoutMs: 5 }), /WRIT_URL/);
});

test("a misspelled setting fails where it is declared", () => {
  const { Count, kind } = declare();
  for (const [settings, advice] of [
    [{ worker: { keyWindow: "24h" } }, /worker.keyWindow: write key_window/],
    [{ http: { colour: 1 } }, /use one of url, /],
    [{ wroker: {} }, /write worker/],
    [{ concurency: 4 }, /write concurrency/],
    [{ key_window: "24h" }, /{ worker: { key_window/],
  ]) assert.throws(() => kind.sink("log", Count, Count, settings), advice);
  kind.sink("own", Count, Count, { pubsub: { anything: 1 }, rate: 5, absent: undefined });
});

test("a second handler needs a second message", () => {
  const { Count, kind } = declare(), add = () => kind.command(Count, Empty, () => {});
  add();
  assert.throws(add, /declare a second message/);
});
