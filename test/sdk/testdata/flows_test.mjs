// Tests what Runtime offers for whole flows. examples/recipes has the ordinary uses.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import process from "node:process";
import test from "node:test";
import { App, Empty, NoConnection, NotExecutedError, NotYet, Reject, RejectedError, Runtime, Source, exploreFailures, int, sleep, str } from "writ";

const HOUR = 3600_000;

function shop(version = 1, step = "woken") {
  const app = new App("shop.v1", { emitsTo: ["inbox"] });
  const Note = app.message("Note", { text: str(1) }), Stop = app.message("Stop", {});
  const Box = app.message("Box", { notes: str(1).repeated(), ...(version > 1 && { extra: int(2) }) });
  const boxes = app.kind("box", Box), history = boxes.journal("history", Note);
  const vendor = boxes.sink("vendor", Note, Note, { worker: { key_window: "24h" } });
  const hooks = new Source("hooks", { webhook: { retry_horizon: "1h" }, routes: { "*": "ignore" } });
  vendor.function(async () => {
    await made.duringCall?.();
    return { text: `v${version}` };
  });
  const note = boxes.command(Note, Box, (c, s, cmd) => {
    if (cmd.text === "bad") throw new Reject("BAD");
    if (cmd.text === "early") throw new NotYet(5000, "EARLY");
    s.notes.push(cmd.text);
    if (version > 1) s.extra++;
    history.append(c, cmd);
    c.emit("inbox", c.id, Note, cmd);
    return s;
  }, { routes: [hooks.route("noted", { id: "/box", fields: "/data" })] });
  boxes.event(Note, (c, s, { text }) => void s.notes.push(`${text} from ${c.source.kind}/${c.source.id}`));
  const run = boxes.saga(app.message("Run", {}), Empty);
  run.start(() => run.replyNow({}, sleep(HOUR, woken)));
  const woken = run.step(step, Empty, (c) => vendor.call(c.id, {}, { harmless: true }).next(served).otherwise(refused));
  const refused = run.recovery("refused", () => sleep(HOUR, woken));
  const served = run.step("served", Note, (c, s, { text }) => {
    s.notes.push(`${text} in v${version}`);
    return run.finish();
  });
  const stop = boxes.command(Stop, Note, (c) => {
    if (run.running(c)) run.cancel(c);
    return { text: String(run.running(c)) };
  });
  const made = { app, Note, boxes, history, hooks, note, run, stop };
  return made;
}

const v1 = shop(), v2 = shop(2), { Note, boxes } = v1;
const mail = new App("mail.v1"), inboxes = mail.kind("inbox", Note);
inboxes.event(Note, (c, s, { text }) => void (s.text += text));
const notes = async (runtime) => (await runtime.get(boxes, "a")).notes;

test("webhooks, journals and injected events", async () => {
  await using runtime = await Runtime.start(v1.app);
  const send = (text, options) => runtime.webhook(v1.hooks, { type: "noted", box: "a", data: { text } }, options);
  for (const id of ["1", "1", undefined]) await send("x", { id });
  await runtime.webhook("hooks", '{"type": "other"}', { headers: { "X-A": "b" } });
  await assert.rejects(send("bad"), RejectedError);
  await runtime.emit(boxes, "a", Note, { text: "y" }, { source: { kind: "order", id: "7" } });
  assert.deepEqual(await notes(runtime), ["x", "x", "y from order/7"]);
  assert.deepEqual(await runtime.journal(boxes, "a", v1.history), [{ text: "x" }, { text: "x" }]);
  assert.deepEqual(await runtime.sent("inbox", Note), [{ text: "x" }, { text: "x" }]);
});

test("a deploy of one of several apps", async () => {
  await using runtime = await Runtime.start([v1.app, mail], { sinkFunctions: true, seed: 3 });
  await runtime.call(v1.note, "a", { text: "old" });
  await runtime.call(v1.run, "a", {});
  await assert.rejects(runtime.deploy(shop(3, "other").app), /woken.*Affects 1 open saga/);
  await runtime.deploy(v2.app);
  assert.deepEqual(await runtime.call(v2.note, "a", { text: "new" }), { notes: ["old", "new"], extra: 1 });
  await runtime.finishSagas();
  assert.equal((await notes(runtime)).at(-1), "v2 in v2");
  assert.equal((await runtime.get(inboxes, "a")).text, "oldnew");
});

test("a handler asks whether its saga is running", async () => {
  await using runtime = await Runtime.start(v1.app);
  const stop = async () => (await runtime.call(v1.stop, "a", {})).text;
  assert.equal(await stop(), "false");
  await runtime.call(v1.run, "a", {});
  assert.deepEqual([await stop(), await stop()], ["true", "false"]);
});

test("a client", async () => {
  await using runtime = await Runtime.start(v1.app);
  const client = runtime.client();
  assert.deepEqual((await client.call(v1.note, "a", { text: "x" }, { key: "k" })).notes, ["x"]);
  assert.ok((await client.submit("box", "a", "Note", { text: "x" }, { key: "k" })).replayed);
  await assert.rejects(client.call(v1.note, "a", { text: "bad" }), RejectedError);
  await assert.rejects(client.call(v1.note, "a", { text: "early" }), NotExecutedError);
  await runtime.advance(3 * 24 * HOUR);
  await Promise.all(Array.from({ length: 50 }, (_, n) => client.call(v1.note, String(n), {})));
  await assert.rejects(client.callMany(v1.note, [{ id: "b", fields: {} }, { id: "c", fields: { text: "early" } }]), { reason: "NOT_YET" });
  assert.deepEqual([await client.count(boxes), await client.find(boxes, "c")], [52, undefined]);
});

test("what a client cannot do fails the test", async () => {
  const own = shop(), watched = await Runtime.start(own.app), runtime = await Runtime.start(own.app, { sinkFunctions: true });
  await assert.rejects(watched.client().watch("box").next());
  await assert.rejects(watched.close(), /cannot watch/);
  own.duringCall = () => runtime.client().get(boxes, "a").catch(() => undefined);
  await runtime.call(own.run, "a", {});
  await runtime.finishSagas();
  await assert.rejects(runtime.close(), /cannot call its own Runtime/);
});

test("a runtime that is not closed lets the process end", () => {
  const program = `import { App, Runtime } from "writ";
    const app = new App("a.v1"), A = app.message("A", {}), kind = app.kind("a", A);
    kind.event(A, () => {});
    console.log(await (await Runtime.start(app)).ids(kind));`;
  assert.equal(execFileSync(process.execPath, ["--input-type=module", "-e", program], { encoding: "utf8", timeout: 120_000 }), "[]\n");
});

test("exploring is bounded, and shows its progress", async (t) => {
  const now = new Date("2031-05-06"), requests = [], shown = t.mock.method(console, "warn", () => {});
  t.mock.method(performance, "now", () => 5000 * requests.length);
  const setup = async (runtime) => {
    assert.equal(runtime.time.toDateString(), now.toDateString());
    await runtime.deploy(v2.app);
  };
  await exploreFailures([v1.app, mail], (runtime) => runtime.start(v2.run, "a", {}), async (runtime) => {
    assert.deepEqual(await notes(runtime), ["v2 in v2"]);
    requests.push((await runtime.sent("vendor", Note)).length);
  }, { setup, now, maxFailures: 1 });
  assert.equal(Math.max(...requests), 2);
  assert.match(shown.mock.calls[0].arguments[0], /1 runs have passed, and at least 4 more follow/);
});

test("calls that are given up", async () => {
  const app = new App("hooks.v1"), To = app.message("To", { id: str(1) });
  const logs = app.kind("log", app.message("Log", { lines: str(1).repeated() }));
  const hooks = logs.sink("hooks", To, Empty, { worker: { key_window: "24h", receivers: "by_id", give_up_after: "10m" } });
  const notify = logs.command(To, Empty, (c, s, cmd) => hooks.emit(c, cmd.id, cmd));
  hooks.function(({ id }) => {
    if (id === "dead") throw new NoConnection(id);
    if (id === "broken") throw new Error("status 500");
  });
  hooks.onAnswer((c, s, { request, expired }) => void s.lines.push(`${request.id} ${expired ? "expired" : "taken"}`));
  await assert.rejects(Runtime.start(app), /onUnknown/);
  hooks.onUnknown((c, s, { request, reason }) => void s.lines.push(`${request.id} ${reason}`));
  await using runtime = await Runtime.start(app, { sinkFunctions: true });
  for (const id of ["fine", "dead", "broken"]) await runtime.call(notify, "a", { id });
  await runtime.advance(HOUR);
  assert.deepEqual((await runtime.get(logs, "a")).lines.toSorted(), ["broken GIVEN_UP", "dead expired", "fine taken"]);
});
