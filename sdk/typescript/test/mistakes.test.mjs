// Code that would silently have no effect fails its handler, and the healthy code that resembles it does not.
import { deepEqual, equal, throws } from "node:assert/strict";
import { test } from "node:test";
import { App, Empty, Reject, World, int, nested, str } from "writ";

function declare(handler, options, onEvent = () => undefined) {
  const app = new App("mistakes.v1"), Card = app.message("Card", { pin: str(1) });
  const User = app.message("User", { pin: str(1), n: int(2), card: nested(3, Card) }), users = app.kind("user", User);
  users.event(User, onEvent);
  const command = users.command(User, User, (c, s) => handler(c, s, { User, command }), options);
  return { app, command };
}

function call(...declaration) {
  const { app, command } = declare(...declaration), world = new World(app), reply = world.call(command, "a", {});
  world.quiesce();
  return reply.pin;
}

const onEvent = (handler) => call((c, s, { User }) => (c.emit("user", "b", User, {}), s), {}, handler);

test("a reply of the state's type is stored, or declared as a view", () => {
  for (const reply of [(c, s) => ({ ...s, pin: "*" }), () => ({ pin: "*" }), (c, s, { User }) => User.create({ pin: "*" })]) {
    throws(() => call(reply), /not stored.*returnsView/);
    equal(call(reply, { returnsView: true }), "*");
  }
  equal(call((c, s) => ({ ...s })), "");
  equal(call((c, s) => (s.n++, { pin: "*" })), "*");
  equal(call((c) => (c.delete(), { pin: "*" })), "*");
});

test("an event's handler changes the state in place", () => {
  for (const handler of [(c, s) => ({ ...s, pin: "*" }), (c, s) => ({ n: s.n + 1 }), (c, s) => (s.n++, { ...s, pin: "*" })]) throws(() => onEvent(handler), /not stored/);
  for (const handler of [(c, s) => (s.card = { pin: "1" }), (c, s) => s.n++, (c, s) => Object.assign(s, { n: 1 }), () => ({}), () => ({ n: "other" })]) onEvent(handler);
});

test("a request must be returned, unless the handler refuses its message", () => {
  throws(() => call((c, s, { command }) => (command.call("b", {}), s)), /never sent/);
  throws(() => call((c, s, { command }) => {
    command.call("b", {});
    throw new Reject("NO");
  }), { reason: "NO" });
});

test("only what repeats needs catchUp", () => {
  const timer = (options) => call((c, s, { User }) => (c.setTimer("t", User, {}, options), s));
  for (const options of [{ everyMs: 5 }, { cron: "@daily" }, { months: 1 }]) {
    throws(() => timer(options), /needs the option catchUp/);
    timer({ ...options, catchUp: "all" });
  }
  timer({ afterMs: 5 });
  throws(() => new App("a.v1").kind("box", Empty).schedule("a", "t", Empty, {}, { cron: "@daily" }), /needs the option catchUp/);
});

test("World finds promises and clocks", () => {
  const log = async () => undefined;
  throws(() => call((c, s) => (void log(), s)), /c\.background/);
  call((c, s) => (void c.background(log), s));
  throws(() => call((c, s) => Object.assign(s, { n: new Date().getUTCFullYear() })), /use c\.time/);
});

test("a worker fails a handler whose promise fails or changes the state", async (t) => {
  t.mock.method(console, "error", () => undefined);
  const fails = async (later) => {
    const { app } = declare((c, s) => (Promise.resolve(s).then(later), s)), checks = [];
    const results = app.runTask({ kind: "user", id: "a", steps: [{ handler: "command", message: { type: "mistakes.v1.User" } }] }, { checks });
    await Promise.all(checks);
    return "error" in results[0];
  };
  for (const later of [() => Promise.reject(new Error("offline")), () => Promise.reject(new Reject("NO")), (s) => (s.pin = "1")]) equal(await fails(later), true);
  equal(await fails(() => undefined), false);
});

test("the former options are accepted only as true", () => {
  for (const option of ["strict", "applyValidators", "plainDecimals"]) {
    equal(new App("a.v1", { [option]: true }).manifest(), new App("a.v1").manifest());
    throws(() => new App("a.v1", { [option]: false }), new RegExp(`${option} cannot be false.*remove the option`));
  }
});

test("plainDecimals keeps the settings of deployed sinks", () => {
  const app = new App("plain.v1", { plainDecimals: true });
  for (const [kind, sink, settings] of [["a", "vendor"], ["b", "vendor", { http: {} }], ["c", "vendor"], ["d", "other"]]) {
    app.kind(kind, Empty).sink(sink, Empty, Empty, settings);
  }
  const found = JSON.parse(app.manifest()).kinds.map(({ sinks }) => sinks[0].settings);
  deepEqual(found, [undefined, '{"http":{},"plain_decimals":true}', undefined, '{"plain_decimals":true}']);
});
