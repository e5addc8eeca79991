// Code that may be a mistake works with a warning, and fails only in a strict app.
import { deepStrictEqual as equal, match, throws } from "assert";
import { App, Reject, World, str } from "writ";

function declare(handler, strict) {
  const app = new App("strict.v1", { strict }), User = app.message("User", { pin: str(1) }), users = app.kind("user", User);
  users.event(User, (c, s) => ({ ...s, pin: "*" }));
  return { app, command: users.command(User, User, (c, s) => handler(c, s, User)) };
}

function call(handler, strict) {
  const { app, command } = declare(handler, strict), world = new World(app), reply = world.call(command, "a", {});
  world.quiesce();
  return reply.pin;
}

async function failsInWorker(later, strict) {
  const { app } = declare((c, s) => (Promise.resolve(s).then(later), s), strict), checks = [];
  const results = app.runTask({ kind: "user", id: "a", steps: [{ handler: "command", message: { type: "strict.v1.User" } }] }, { checks });
  await Promise.all(checks);
  return "error" in results[0];
}

function checkPlainDecimals() {
  const app = new App("plain.v1", { plainDecimals: true }), User = app.message("User", {});
  for (const [kind, sink, settings] of [["a", "vendor"], ["b", "vendor", { http: {} }], ["c", "vendor"], ["d", "other"]]) {
    app.kind(kind, User).sink(sink, User, User, settings);
  }
  const found = JSON.parse(app.manifest()).kinds.map(({ sinks }) => sinks[0].settings);
  equal(found, [undefined, '{"http":{},"plain_decimals":true}', undefined, '{"plain_decimals":true}']);
}

async function main() {
  checkPlainDecimals();
  await import("v8"); // before Node.js 20.16, the library sees promises only once this has loaded
  await new Promise(setImmediate);
  const warnings = [], log = async () => undefined;
  console.warn = console.error = (text) => warnings.push(text);
  for (const [text, handler, pin] of [
    [/returnsView/, (c, s) => ({ ...s, pin: "*" }), /^\*$/],
    [/changed copy/, (c, s, User) => (c.emit("user", "b", User, {}), s), /^$/],
    [/c\.background/, (c, s) => (void log(), s), /^$/],
    [/clock|depends on more/, (c, s) => Object.assign(s, { pin: String(new Date().getUTCFullYear()) }), /^\d+$/],
  ]) {
    match(call(handler), pin);
    equal(warnings.length, 1);
    match(warnings.pop(), text);
    throws(() => call(handler, true), text);
  }
  const offline = () => Promise.reject(new Error("offline"));
  equal([await failsInWorker(offline), await failsInWorker(offline, true)], [false, true]);
  equal([await failsInWorker(() => Promise.reject(new Reject("NO"))), await failsInWorker((s) => (s.pin = "1"))], [true, true]);
}

main();
