// What a sink function returns or throws.
import { deepStrictEqual as equal, match } from "node:assert";
import { test } from "node:test";
import { App, Empty, int, marshal, str } from "writ";
import { runnerOf } from "../dist/functions.js";

const Paid = new App("bank.v1").message("Paid", { cents: int(1), note: str(2).optional() });
const run = (body) => runnerOf(Empty, Paid, body)({ timeout: 30e6, message: {} }, true);

test("an inherited null is absent", async () => {
  equal(await run(() => Object.assign(Object.create({ note: null }), { cents: 5 })), { reply: marshal(Paid, { cents: 5 }) });
});

test("a failure shows its causes", async () => {
  const refused = new Error("connect ECONNREFUSED"), thrown = new TypeError("fetch failed", { cause: { errors: [refused] } });
  refused.cause = thrown;
  const { error, stack } = await run(() => Promise.reject(thrown));
  equal(error, "TypeError: fetch failed; caused by Error: connect ECONNREFUSED");
  match(stack, /Caused by: .*ECONNREFUSED/);
});

test("a thrown object shows only its message and code", async () => {
  equal((await run(() => Promise.reject({ code: "E42", message: "no funds", token: "secret" }))).error, "no funds (E42)");
  match((await run(() => Promise.reject({ token: "secret" }))).error, /not an Error$/);
});
