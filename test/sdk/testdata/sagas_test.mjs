// Tests that the kits find the mistakes of sagas and sink functions, and that sinks behave as on a node.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import test from "node:test";
import { App, Empty, NotYet, Reject, Runtime, World, exploreFailures, gather, int, sendHttp, str } from "writ";
import * as conformance from "./conformance.mjs";
import { app, cancel, charges, place, refunds, restock, shipments, stock } from "./order.mjs";
import { vendor } from "./vendor.mjs";

const tea = { sku: "tea", quantity: 2 };

async function begin(runtime) {
  await runtime.call(restock, "tea", { count: 5 });
  return runtime.start(place, "o1", tea);
}

async function withRuntime(of, use) {
  const runtime = await Runtime.start(of, { sinkFunctions: true });
  await use(runtime).finally(() => runtime.close());
}

test("World refers to Runtime", () => {
  assert.throws(() => new World(app).call(place, "o1", tea), /with Runtime/);
  assert.throws(() => new World(conformance.app).call(conformance.borrow, "a", { box: "b" }), /with Runtime/);
});

test("a forgotten key", () => {
  vendor.post = async () => ({ id: String(Math.random()) });
  return assert.rejects(withRuntime(app, begin), /not idempotent/);
});

test("a broken invariant", () => {
  vendor.post = async (_, id) => ({ id });
  const check = async (runtime) => assert.equal((await runtime.get(stock, "tea")).count, 3);
  return assert.rejects(exploreFailures(app, begin, check), /5 !== 3.*Reserve number 1 .* is refused/s);
});

test("call instead of start", () =>
  assert.rejects(exploreFailures(app, (runtime) => runtime.call(place, "o1", tea), assert.fail), /SOLD_OUT.*with runtime.start/s));

test("a check that does not throw", () => assert.rejects(exploreFailures(app, begin, async () => false), /returned false/));

test("a saga that never finishes", async (t) => {
  const warnings = t.mock.method(console, "warn", () => undefined).mock;
  const soldOut = (runtime) => runtime.start(place, "o2", { sku: "saffron", quantity: 1 });
  await exploreFailures(app, soldOut, async () => undefined);
  assert.match(warnings.calls.map((call) => call.arguments[0]).join(), /never ran: step done, step pay.*no run has finished saga orders.v1.Place/);
  const setup = async (runtime) => (await begin(runtime)).reply();
  await assert.rejects(exploreFailures(app, soldOut, async () => undefined, { setup, mustFinish: true }), /no run has finished/);
});

test("something else in place of a request", () => {
  assert.throws(() => charges.call("o1", {}, { undo: refunds }), /add .call/);
  assert.throws(() => charges.call("o1", {}, { undo: place.finish({}) }), /without next/);
  assert.throws(() => gather([place.finish({})]), /without next/);
});

test("an undo without return", (t) => {
  const call = refunds.call.bind(refunds);
  t.mock.method(refunds, "call", (...args) => void call(...args));
  return assert.rejects(withRuntime(app, async (runtime) => {
    await runtime.answer(shipments, () => {
      throw new Reject("NO_ROAD");
    });
    await begin(runtime);
  }), /return the request/);
});

test("a reply with a copy", async () => {
  const fill = (options) => {
    const copying = new App("copying.v1"), Count = copying.message("Count", { n: int(1) });
    const saga = copying.kind("stock", Count).saga(Count, Count, options);
    saga.start((c, s) => saga.finish({ ...s, n: 1 }));
    return withRuntime(copying, async (runtime) => assert.equal((await runtime.call(saga, "a", {})).n, 1));
  };
  await assert.rejects(fill(), /not stored.*returnsView/);
  await fill({ returnsView: true });
});

test("an unsent request", (t) => {
  t.mock.method(place, "cancel", (c) => charges.call(c.id, {}));
  return assert.rejects(withRuntime(app, (runtime) => runtime.call(cancel, "o1", {})), /made a request .*Charge that is never sent/);
});

test("an unknown outcome has a handler of its own, or parks", async () => {
  const ask = async (handlesUnknown) => {
    const asking = new App("asking.v1"), Note = asking.message("Note", { text: str(1) }), notes = asking.kind("note", Note);
    const asks = notes.requester(notes.command(Note, Empty, (c) => c.replyLater(1000)));
    const begin = notes.command(Empty, Empty, (c) => (asks.emit(c, "b", { text: "hello" }), {}));
    asks.onAnswer((c, s) => void (s.text = "answered"));
    if (handlesUnknown) asks.onUnknown((c, s, { request, reason }) => void (s.text = `${c.source.id} ${request.text} ${reason}`));
    await withRuntime(asking, async (runtime) => {
      await runtime.call(begin, "a", {});
      await runtime.advance(60000);
      assert.equal((await runtime.get(notes, "a")).text, handlesUnknown ? "b hello REPLY_TIMEOUT" : "");
    });
  };
  await ask(true);
  await assert.rejects(ask(false), /UNHANDLED_UNKNOWN/);
});

test("a hold, a retry and a reason", () => withRuntime(app, async (runtime) => {
  const errors = [new NotYet(300000, "BUSY"), new Reject("NO_FUNDS")];
  await runtime.answer(charges, () => {
    throw errors.shift();
  });
  const release = await runtime.hold(stock), placing = await begin(runtime);
  await runtime.advance(60000);
  assert.ok(await placing.pending());
  await release();
  await assert.rejects(placing.reply(), { reason: "NO_FUNDS" });
  assert.equal(runtime.time.getUTCMinutes(), 6);
}));

test("a request waits for its receiver", () => withRuntime(conformance.app, async (runtime) => {
  await runtime.call(conformance.charge, "a", { n: 1 });
  await runtime.advance(600000);
  assert.deepEqual((await runtime.get(conformance.box, "a")).notes, []);
}));

test("sendHttp tells a refused connection from a lost reply", async (t) => {
  const listen = async (handler) => {
    const server = createServer(handler).listen(0, "127.0.0.1");
    await once(server, "listening");
    return [server, `http://127.0.0.1:${server.address().port}`];
  };
  const [closed, down] = await listen();
  const [server, up] = await listen((request, response) => (request.url === "/lost" ? request.socket.destroy() : response.writeHead(303, { Location: down }).end()));
  closed.close();
  t.after(() => server.close());
  await assert.rejects(sendHttp(down, { method: "POST" }), (error) => error instanceof NotYet && error.result.not_yet.unreachable);
  await assert.rejects(sendHttp(`${up}/lost`, { method: "POST" }), TypeError);
  assert.equal((await sendHttp(up, { method: "POST" })).status, 303);
});
