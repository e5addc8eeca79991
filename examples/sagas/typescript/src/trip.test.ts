import assert from "node:assert/strict";
import test from "node:test";
import { app, book, extend, flights, open, travel, trips } from "./trip.js";
import { Runtime, exploreFailures } from "./writ/index.js";

test("a trip gets all seats or none", async () => {
  const ids = ["out", "back", "onward"], outcomes = new Set<number>();
  await exploreFailures(app, async (runtime) => {
    for (const id of ids) await runtime.call(open, id, { seats: 1 });
    await runtime.start(book, "ann", { flights: ["out", "back"] });
    await runtime.finishSagas();
    await runtime.start(extend, "ann", { flight: "onward" });
  }, async (runtime) => {
    const booked = (await runtime.get(trips, "ann")).flights;
    for (const id of ids) assert.deepEqual((await runtime.get(flights, id)).trips, booked.includes(id) ? ["ann"] : []);
    outcomes.add(booked.length);
  });
  assert.deepEqual(outcomes, new Set([0, 2, 3]));
});

test("a group without enough seats keeps none", async () => {
  const runtime = await Runtime.start(app, { sinkFunctions: true });
  try {
    await runtime.call(open, "out", { seats: 1 });
    await assert.rejects(runtime.call(travel, "family", { travellers: ["ann", "bob"], flights: ["out"] }), { reason: "NO_SEAT" });
    assert.deepEqual((await runtime.get(flights, "out")).trips, []);
    assert.deepEqual((await runtime.call(travel, "family", { travellers: ["ann"], flights: ["out"] })).travellers, ["ann"]);
  } finally {
    await runtime.close();
  }
});
