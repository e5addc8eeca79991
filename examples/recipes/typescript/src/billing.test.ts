/** Tests the apps and their API in virtual time. A local server plays the vendor and the customer. */
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { env } from "node:process";
import test from "node:test";
import * as billing from "./billing.js";
import * as notify from "./notify.js";
import { getCustomer, postUsage } from "./web.js";
import { type App, Runtime } from "./writ/index.js";

const DAY = 24 * 3600 * 1000, SECRET = btoa("a key of 16 bytes");
const books = new Map<string, string>(); // the amount and the result of each charge, by its key
const notices = new Map<string, string>(); // the statuses that the customer has got, by their ids

const outside = createServer(async (request: any, response: any) => {
  const { card, cents, status } = await new Response(request).json();
  if (request.url === "/charges") books.set(request.headers["idempotency-key"], `${cents} ${card === "empty" ? "declined" : "paid"}`);
  else if (request.headers["webhook-signature"]) notices.set(request.headers["webhook-id"], status);
  response.writeHead(card === "empty" ? 402 : 204).end();
});
await new Promise((listening) => outside.listen(0, "127.0.0.1", listening).unref());
const url = (env.VENDOR_URL = `http://127.0.0.1:${outside.address().port}`);

/** Loads the app a second time, as a version that waits longer before the last charge. */
async function nextRelease(): Promise<App> {
  const release: typeof billing = await import(`${import.meta.resolve("./billing.js")}?next`);
  release.PAUSES[2] = 10 * DAY;
  return release.app;
}

test.beforeEach(() => [books, notices].forEach((record) => record.clear()));

for (const seed of [0, 1]) { // the second run has crashes
  test(`a transfer ends the retries, seed ${seed}`, async () => {
    const now = new Date("2027-01-31T00:00:00Z");
    await using runtime = await Runtime.start([billing.app, notify.app], { now, sinkFunctions: true, seed });
    await runtime.call(billing.openAccount, "ann", { card: "empty" });
    await runtime.call(notify.register, "ann", { url: `${url}/ann`, secret: SECRET });

    const events = ["a", "b", "a"].map((id) => ({ id, at: now, customer: "ann", units: 50 }));
    await postUsage(runtime.client(), new Request(url, { method: "POST", body: JSON.stringify(events) }));

    await runtime.advance(30 * DAY); // the charges of 28 February and 1 March are declined
    assert.deepEqual(await runtime.journal(billing.customers, "ann", billing.statements), [{ customer: "ann", card: "empty", cents: 1200 }]);

    await runtime.deploy(await nextRelease());
    await runtime.webhook(billing.bank, { type: "transfer.received", invoice: "ann.2027-02", data: {} });
    await runtime.advance(20 * DAY);

    assert.equal((await runtime.get(billing.invoices, "ann.2027-02")).status, "paid");
    assert.deepEqual([...books.values()], ["1200 declined", "1200 declined"]);
    assert.deepEqual([...notices.values()], ["overdue", "paid"]);
  });
}

test("an open saga follows the next release", async () => {
  await using runtime = await Runtime.start(billing.app, { sinkFunctions: true });
  await runtime.call(billing.openAccount, "ann", { card: "empty" });
  await runtime.call(billing.openAccount, "bob", { card: "visa" });
  await runtime.advance(33 * DAY);
  await runtime.deploy(await nextRelease());
  await runtime.advance(11 * DAY);
  assert.equal((await runtime.get(billing.invoices, "ann.2000-02")).attempts, 3);
  await runtime.advance(2 * DAY);
  assert.deepEqual((await runtime.sent("endpoint", billing.Notice)).at(-1), { invoice: "ann.2000-02", status: "lost" });
  assert.deepEqual([...books.values()].toSorted(), [...Array(4).fill("1000 declined"), "1000 paid"]);
});

test("an unknown customer is not found", async () => {
  await using runtime = await Runtime.start(billing.app);
  await assert.rejects(runtime.call(billing.use, "ann", { units: 1 }), { reason: "NO_CUSTOMER" });
  assert.equal((await getCustomer(runtime.client(), "ann")).status, 404);
  await runtime.call(billing.openAccount, "ann", {});
  assert.deepEqual(await (await getCustomer(runtime.client(), "ann")).json(), { card: "", units: 0 });
});
