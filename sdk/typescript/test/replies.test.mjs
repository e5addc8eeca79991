// A missing or undeclared value is never read as another, and the manifest tells the node which values must be given.
import { deepEqual, equal, match, rejects, throws } from "node:assert/strict";
import { test } from "node:test";
import { App, Client, Empty, World, checkCalendar, choice, int, literal, nested, oneof, str } from "writ";

test("only an enum without a default must be given", () => {
  const app = new App("a.v1"), Side = app.enum("Side", { BUY: 0, SELL: 1 }), sides = ["buy", "sell"];
  app.message("Trade", {
    a: literal(1, sides), b: choice(2, Side), c: literal(3, sides, { default: "buy" }), d: choice(4, Side, { default: "BUY" }),
    e: literal(5, sides).optional(), f: choice(6, Side).repeated(), g: literal(7, sides).byString(), h: literal(8, sides).required(),
    i: oneof({ j: choice(9, Side) }), k: choice(10, app.enum("Way", { WAY_UNSPECIFIED: 0, UP: 1 })), l: int(11),
  });
  const text = JSON.parse(app.manifest()).protos["a/v1/app.proto"];
  deepEqual(Array.from(text.matchAll(/(\w+) = \d+[^;]*given: true/g), ([, name]) => name), ["a", "b"]);
  throws(() => choice(1, Side, { default: "SELL" }), /must be BUY/);
});

test("only an app that can reach a sink asks for full requests", () => {
  const asks = (options, declare = () => undefined) => {
    const app = new App("a.v1", options);
    declare(app.kind("box", Empty));
    return JSON.parse(app.manifest()).full_requests;
  };
  deepEqual([asks({}), asks({ emitsTo: [] }), asks({ emitsTo: ["mail"] }), asks({}, (box) => box.sink("mail", Empty, Empty))], [undefined, undefined, true, true]);
});

function shop(options, onAnswer = (c, s, { reply }) => void (s.status = reply.card.status)) {
  const app = new App("a.v1"), Card = app.message("Card", { status: literal(1, ["approved", "refused"]) });
  const Receipt = app.message("Receipt", { id: str(1).required(), card: nested(2, Card), way: choice(3, app.enum("Way", { UP: 0 })).optional() });
  const orders = app.kind("order", app.message("Order", { status: str(1) })), bank = orders.sink("bank", Empty, Receipt, { worker: { unknown: "park" } }, options);
  const pay = orders.command(Card, Empty, (c) => (bank.emit(c, c.id, {}), {}));
  bank.onAnswer(onAnswer);
  const statusAfter = (reply) => {
    const world = new World(app);
    world.answer(bank, () => reply);
    world.call(pay, "a", {});
    world.quiesce();
    return world.get(orders, "a").status;
  };
  return { app, bank, pay, statusAfter };
}

test("World refuses a reply that a node would park", () => {
  const { statusAfter } = shop(), card = { status: "refused" }, newer = { id: "r", card: { status: "held" } };
  equal(statusAfter({ id: "", card }), "refused");
  throws(() => statusAfter({ card }), /Receipt.id is required/);
  throws(() => statusAfter({ id: "r", card: {} }), /Card.status: the reply lacks/);
  throws(() => statusAfter(newer), /undeclared member held/);
  throws(() => statusAfter({ id: "r", card, way: 7 }), /undeclared member 7/);
  equal(shop({ acceptUnknownEnums: true }).statusAfter(newer), "held");
});

test("a function's reply without its enum is not the first member", async () => {
  const { app, bank } = shop();
  bank.function(() => ({ id: "r", card: { status: undefined } }));
  const result = await app.runCall({ sink: "bank", source: { kind: "order" }, timeout: 30e6, message: { type: Empty.name } }, true);
  deepEqual([result.reply, result.unencodable], [undefined, true]);
  match(result.error, /Card.status: the reply lacks/);
});

test("a handler that asks an answer whether it is unknown fails", () => {
  throws(() => shop({}, (c, s, answer) => answer.unknown).statusAfter({ id: "r" }), /onUnknown/);
});

test("a typed call that falls back to JSON gives its enums", async () => {
  const app = new App("a.v1"), Trade = app.message("Trade", { side: literal(1, ["buy", "sell"]), n: int(2) });
  const fetch = async (_, { body }) => Response.json({ reason: "INVALID", executed: "no", detail: body }, { status: 400 });
  const call = new Client({ nodes: ["http://127.0.0.1"], fetch }).call({ kind: "book", message: Trade, reply: Empty }, "a", { n: "5" });
  await rejects(call, { detail: '{"n":"5","side":"buy"}' });
});

test("the zones are those of the nodes", () => {
  for (const zone of ["", "UTC", "Asia/Kolkata", "Asia/Calcutta", "EST5EDT"]) checkCalendar("@daily", zone);
  for (const zone of ["PST", "IST", "europe/berlin", "+01:00", "Local", "Asia/Atlantis"]) throws(() => checkCalendar("@daily", zone), /not an IANA time zone/);
});
