// Runs the same tests in World and on the real runtime, so that the two cannot differ.
import { deepStrictEqual as equal, rejects, throws } from "assert";
import { App, Empty, Reject, Runtime, World, checkCalendar, choice, int, marshal, oneof, str, unmarshal } from "writ";
import * as suite from "./conformance.mjs";

const app = new App("kits.v1");
const Thing = app.message("Thing", { n: int(1), status: choice(2, app.enum("Status", { NEW: 0, SOLD: 1 })), pay: oneof({ card: str(3), cents: int(4) }) });
const Keys = app.message("Keys", { keys: str(1).repeated(), limit: int(2).required() });
const things = app.kind("thing", Thing), lines = things.table("lines", Empty);
things.index("status");
const put = things.command(Thing, Thing, (c, s, thing) => Object.assign(s, thing));
const latest = things.command(Keys, Keys, (c, s, { keys, limit }) => {
  for (const key of keys) key[0] === "-" ? lines.delete(c, key.slice(1)) : lines.put(c, key, {});
  const found = [];
  for (const [key] of lines.range(c, "", "", { reverse: true })) if (found.push(key) === limit) break;
  return { keys: found };
});
const raise = (error) => { throw error; };
const mistakes = {
  "in place": (c, s) => ({ ...s, n: 1 }),
  "async": (c, s) => ((async () => raise(new Reject("CLOSED")))(), s),
  "async function": (c, s) => ([1].forEach(async () => { await new Promise((done) => setTimeout(done)); s.n++; }), s),
  "capital": () => raise(new Reject("Bid is too low")),
  "lowercase": () => raise(new Reject("LOW", "", { details: { leastBid: "5" } })),
  "emitsTo": (c, s) => (c.emit("thingz", "a", Thing, {}), s),
  "whole number": (c, s) => (c.setTimer("t", Thing, {}, { months: 1.5 }), s),
  "five fields": (c, s) => (c.setTimer("t", Thing, {}, { cron: "every day" }), s),
  "needs the option catchUp": (c, s) => (c.setTimer("t", Thing, {}, { everyMs: 1000 }), s),
  "24 hours": (c) => c.replyLater(48 * 3600e3),
};
const err = things.command(app.message("Err", { text: str(1) }), Thing, (c, s, { text }) => mistakes[text](c, s));
const take = things.command(app.message("Take", {}), Thing, () => (Promise.reject(new Error("telemetry")).catch(() => undefined), { n: 7, status: "NEW", pay: undefined }), { returnsView: true });
const clock = things.command(app.message("Clock", {}), Thing, (c, s) => Object.assign(s, { n: new Date().getUTCFullYear() }));

async function conform(w) {
  const { add, box, charge, processor, put, remind, remove, ring, sum, wait } = suite;
  const refuses = (reason, ...call) => rejects(async () => w.call(...call), { reason });
  for (let i = 0; i < 2; i++) equal((await w.call(add, "a", { n: 2n, forward_to: "a" }, { key: "k" })).total, 2n);
  await w.quiesce();
  equal(await w.get(box, "a"), { total: 4n, label: "from box/a", notes: [] });
  await refuses("KEY_REUSED", add, "a", { n: 3n }, { key: "k" });
  await refuses("UNLUCKY", add, "a", { n: 13n });
  await refuses("INVALID", add, "a", { n: -1n });
  await refuses("DENIED", ring, "a", {});
  await w.call(put, "a", { items: Array.from({ length: 600 }, (_, i) => ({ key: `k${1000 + i}`, n: 1 })) });
  equal(await w.ask(sum, "a", { start: "k1100" }), { count: 500, sum: 500 });
  equal((await w.call(wait, "a", { within_ms: 1000, echo: true })).label, "echo");
  await refuses("LATE", wait, "a", { within_ms: 1000 });
  await w.answer(processor, ({ n }) => (n === 1 ? { id: "r" } : raise(new Reject("NO"))));
  for (const n of [1, 2]) await w.call(charge, "b", { n });
  await w.call(remind, "b", { name: "bell", after_ms: 60000 });
  await w.advance(120000);
  equal((await w.get(box, "b")).notes, ["paid 1 r", "declined 2 402", "timer bell"]);
  await w.call(remove, "b", {});
  equal((await w.get(box, "b")).notes, []);
  await w.call(charge, "late", { n: 1000 });
  await w.quiesce();
  equal((await w.get(box, "late")).notes, ["too late"]);
}

async function main() {
  await conform(new World(suite.app));
  const real = await Runtime.start(suite.app);
  await conform(real);
  await real.close();

  const runtime = await Runtime.start(app);
  for (const w of [new World(app), runtime]) {
    const thing = { n: 1, status: "SOLD", pay: { case: "cents", value: 0 } }, keys = Array.from({ length: 900 }, (_, i) => String(1000 + i));
    equal(await w.call(put, "a", thing), thing);
    await w.call(latest, "b", { keys, limit: 1 });
    equal((await w.call(latest, "b", { keys: ["-1899", "1897x"], limit: 3 })).keys, ["1898", "1897x", "1897"]);
    equal((await w.call(latest, "b", { limit: 0 })).keys.slice(2), keys.slice(0, -2).reverse());
    await rejects(async () => w.call(latest, "b", {}), { reason: "INVALID" });
  }
  equal((await runtime.call(take, "a", {})).n, 7); // neither a harmless promise nor a view fails on a node
  await runtime.crash();
  equal(await runtime.ids(things, { index: "status", value: "SOLD" }), ["a"]);
  for (const text of Object.keys(mistakes)) {
    throws(() => new World(app).call(err, "a", { text }), new RegExp(text));
    await rejects(runtime.call(err, text, { text }), { reason: "HANDLER_PANIC" });
  }
  await rejects(runtime.close(), /in place/);
  throws(() => new World(app).call(clock, "a", {}), /depends on more/);
  throws(() => checkCalendar("0 0 * * FRI-MON"), RangeError);

  // A request without a receiver expires.
  const waiting = new World(suite.app, new Date(1000000));
  waiting.call(suite.charge, "a", { n: 1060 });
  for (const notes of [[], ["too late"]]) {
    waiting.advance(30000);
    equal(waiting.get(suite.box, "a").notes, notes);
  }

  // A spread must not carry unknown fields into another message.
  const Bid = app.message("Bid", { n: int(1) }), Sale = app.message("Sale", { n: int(1), fee: int(3) });
  equal(unmarshal(Sale, marshal(Sale, { ...unmarshal(Bid, Uint8Array.of(0x18, 99)), fee: 5 })).fee, 5);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
