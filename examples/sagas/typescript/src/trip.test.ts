import assert from "node:assert/strict";
import test from "node:test";
import { app, book, extend, flights, open, trips } from "./trip.js";
import { exploreFailures } from "./writ/index.js";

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
