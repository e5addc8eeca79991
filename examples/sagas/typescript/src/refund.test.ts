import assert from "node:assert/strict";
import test from "node:test";
import { app, bank, budgets, claim, decide, fund, refunds } from "./refund.js";
import { Runtime, exploreFailures } from "./writ/index.js";

const HOUR = 3600 * 1000;
let paid = 0;

async function openBank(runtime: Runtime): Promise<void> {
  paid = 0;
  await runtime.answer(bank, ({ cents }) => {
    paid += cents;
    return {};
  });
  await runtime.call(fund, "support", { cents: 9000 });
}

test("a refund is paid, or returns to the budget", () => exploreFailures(app, async (runtime) => {
  await runtime.start(claim, "r1", { account: "ann", cents: 5000 });
  await runtime.advance(HOUR);
  await runtime.start(decide, "r1", { approved: true });
}, async (runtime) => {
  const { status } = await runtime.get(refunds, "r1"), { cents } = await runtime.get(budgets, "support");
  assert.deepEqual([status, paid, cents], paid ? ["paid", 5000, 4000] : ["denied", 0, 9000]);
}, { setup: openBank, mustFinish: true }));

test("only small claims are paid without approval", async () => {
  const runtime = await Runtime.start(app, { sinkFunctions: true });
  try {
    await openBank(runtime);
    for (const cents of [1000, 5000]) assert.equal((await runtime.call(claim, String(cents), { account: "ann", cents })).status, "waiting");
    await runtime.advance(73 * HOUR);
    assert.deepEqual([paid, (await runtime.get(budgets, "support")).cents], [1000, 8000]);
  } finally {
    await runtime.close();
  }
});

test("a denial withdraws a payment that waits", async () => {
  await using runtime = await Runtime.start(app, { sinkFunctions: true });
  await openBank(runtime);
  const release = await runtime.hold(bank);
  await runtime.call(claim, "r1", { account: "ann", cents: 1000 });
  await runtime.advance(73 * HOUR);
  await runtime.call(decide, "r1", { approved: false });
  await runtime.quiesce();
  await release();
  await runtime.finishSagas();
  assert.deepEqual([(await runtime.get(refunds, "r1")).status, paid], ["denied", 0]);
});
