/** Tests the guides' kinds in virtual time. */
import { add, checkOut, join, members } from "./carts.js";
import { catalogs, publish, renderer } from "./catalogs.js";
import { arrange } from "./deliveries.js";
import { cancel, orders, pay, payments, place } from "./orders.js";
import { app } from "./store.js";
import { billAt, billMonthly, charges, setPrice, subscribe, subscriptions } from "./subscriptions.js";
import { sell, tills } from "./tills.js";
// [START unit]
import assert from "node:assert/strict";
import test from "node:test";
import { Reject, Runtime } from "./writ/index.js";

test("an unpaid order expires", async () => {
  const runtime = await Runtime.start(app);
  try {
    await runtime.call(place, "o1", { amount_minor: 500 });
    await runtime.advance(15 * 60 * 1000);
    await assert.rejects(runtime.call(pay, "o1", { card: "visa" }), { reason: "NOT_OPEN" });
  } finally {
    await runtime.close();
  }
});
// [END unit]

const DAY_MS = 86400 * 1000;

test("a card is declined", async () => {
  // [START sink]
  const runtime = await Runtime.start(app);
  try {
    await runtime.answer(payments, (payment) => {
      if (payment.card === "expired") throw new Reject("CARD_DECLINED");
      return { id: "r1" };
    });
    await runtime.call(place, "o1", { amount_minor: 500 });
    assert.equal((await runtime.call(pay, "o1", { card: "expired" })).status, "declined");
  } finally {
    await runtime.close();
  }
  // [END sink]
});

// [START crashes]
for (const seed of [1, 2, 3]) {
  test(`points survive crashes, seed ${seed}`, async () => {
    const runtime = await Runtime.start(app, { seed });
    try {
      await runtime.call(join, "ann", {});
      await runtime.call(add, "c1", { count: 3 });
      await runtime.call(checkOut, "c1", { member: "ann" });
      await runtime.quiesce();
      assert.equal((await runtime.get(members, "ann")).points, 3);
    } finally {
      await runtime.close();
    }
  });
}
// [END crashes]

test("a cancelled order does not expire", async () => {
  // [START index]
  const runtime = await Runtime.start(app);
  try {
    await runtime.call(place, "o1", { amount_minor: 500 });
    await runtime.call(place, "o2", { amount_minor: 700 });
    await runtime.call(cancel, "o1", {});
    await runtime.advance(3600 * 1000);
    assert.deepEqual(await runtime.ids(orders, { index: "by_status", value: "expired" }), ["o2"]);
  } finally {
    await runtime.close();
  }
  // [END index]
});

test("a subscription is billed, and the till closes", async () => {
  const runtime = await Runtime.start(app);
  try {
    // [START reply]
    await assert.rejects(runtime.call(subscribe, "ann", { plan: "basic" }), { reason: "NO_PRICE" });
    await runtime.call(setPrice, "basic", { price_minor: 900 });
    assert.equal((await runtime.call(subscribe, "ann", { plan: "basic" })).price_minor, 900);
    // [END reply]
    await runtime.answer(charges, () => ({ status: "succeeded" }));
    await runtime.call(sell, "main", { amount_minor: 800 });
    await runtime.call(billMonthly, "ann", {});
    await runtime.advance(32 * DAY_MS);
    await assert.rejects(runtime.call(billAt, "ann", { cron: "often" }), { reason: "INVALID" });
    await runtime.call(billAt, "ann", { cron: "0 9 * * MON", zone: "Europe/Berlin" });
    await runtime.advance(7 * DAY_MS);
    assert.equal((await runtime.get(subscriptions, "ann")).paid_minor, 1800);
    assert.equal((await runtime.get(tills, "main")).total_minor, 0);
  } finally {
    await runtime.close();
  }
});

test("a delivery has defaults", async () => {
  const runtime = await Runtime.start(app);
  try {
    const { fee, status } = await runtime.call(arrange, "d1", { fee: "4.90" });
    assert.deepEqual([fee, status], ["4.90", "open"]);
  } finally {
    await runtime.close();
  }
});

test("a catalog outlasts the hop limit", async () => {
  const runtime = await Runtime.start(app);
  try {
    await runtime.answer(renderer, () => ({}));
    assert.equal((await runtime.call(publish, "spring", { pages: 700 })).sent, 20);
    await runtime.quiesce();
    assert.equal((await runtime.get(catalogs, "spring")).answered, 700);
  } finally {
    await runtime.close();
  }
});

test("a refund arrives by webhook", async () => {
  await using runtime = await Runtime.start(app);
  // [START webhook]
  const body = { type: "charge.refunded", customer: "ann", data: { amount_minor: 500 } };
  await runtime.webhook("processor-hooks", body, { id: "evt_1" });
  // [END webhook]
  assert.equal((await runtime.get(subscriptions, "ann")).paid_minor, -500);
});
