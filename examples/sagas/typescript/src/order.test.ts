import assert from "node:assert/strict";
import test from "node:test";
import { app, orders, place, restock, shipments, stock } from "./order.js";
import { vendor } from "./vendor.js";
// [START explore]
import { Runtime, exploreFailures } from "./writ/index.js";

const tea = { sku: "tea", quantity: 2, card: "visa", address: "1 Main St" };
const books = new Map<string, string>(); // what the fake vendor has booked, by key

vendor.post = async (book, key) => {
  books.set(key, book);
  return { id: key };
};

async function setup(runtime: Runtime): Promise<void> {
  books.clear();
  await runtime.call(restock, "tea", { count: 5, price: 450 });
}

test("an order is complete or undone", () => exploreFailures(app, async (runtime) => {
  await runtime.start(place, "o1", tea);
}, async (runtime) => {
  const shipped = (await runtime.get(orders, "o1")).status === "shipped";
  assert.match([...books.values()].join(), shipped ? /^charges,parcels$/ : /^(charges,refunds)?$/);
  assert.equal((await runtime.get(stock, "tea")).count, shipped ? 3 : 5);
}, { setup, mustFinish: true }));
// [END explore]

test("the carrier is down", async () => {
  books.clear();
  // [START outage]
  const runtime = await Runtime.start(app, { sinkFunctions: true });
  try {
    await runtime.call(restock, "tea", { count: 5, price: 450 });
    await runtime.hold(shipments);
    await assert.rejects(runtime.call(place, "o1", tea), { reason: "SAGA_DEADLINE" });
  } finally {
    await runtime.close();
  }
  // [END outage]
  assert.deepEqual([...books.values()], ["charges", "refunds"]);
});
