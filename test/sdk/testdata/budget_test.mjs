// Checks the retry budgets of the client and of the recipe, on a clock that only their pauses advance.
import { ok } from "assert";
import { Client } from "writ";
import { submit } from "./submit.mjs";

const calls = 300, nodes = ["http://localhost:1"], timers = new Set();
let now = performance.now(), seed = 1;
Math.random = () => (seed = (seed * 48271) % 2147483647) / 2147483647;
performance.now = () => now;
globalThis.clearTimeout = (timer) => timers.delete(timer);
globalThis.setTimeout = (fire, ms) => {
  const timer = { fire, at: now + ms };
  timers.add(timer);
  return timer;
};

// crowd makes many calls that are refused for some seconds, and checks their attempts and that they end soon after.
async function crowd(call, reason, seconds, least, most, unknown = () => false) {
  const end = now + 1000 * seconds;
  let attempts = 0, open = calls;
  globalThis.fetch = async (url) => {
    attempts++;
    const refusal = unknown(String(url)) ? [504, { reason: "OUTCOME_UNKNOWN", executed: "unknown" }] : [reason === "OVERLOADED" ? 429 : 503, { reason, executed: "no" }];
    const [status, body] = now < end ? refusal : [200, { executed: "yes", version: 1 }];
    return { status, headers: new Map(), json: async () => body, text: async () => JSON.stringify(body) };
  };
  for (let i = 0; i < calls; i++) call().then(() => open--);
  for (;;) {
    await new Promise(globalThis.setImmediate);
    if (open === 0) break;
    const next = [...timers].reduce((a, b) => (b.at < a.at ? b : a));
    timers.delete(next);
    now = next.at;
    next.fire();
  }
  ok(least <= attempts && attempts <= most && now - end < 3000, `${reason}: ${attempts} attempts, ${now - end} ms late`);
}

async function main() {
  const client = new Client({ nodes });
  const call = () => client.submit("k", "i", "C", {});
  const budgeted = 2 * calls + 100 + 10 * 30;
  await crowd(call, "OVERLOADED", 30, 2 * calls, budgeted);
  await crowd(call, "NOT_EXECUTED", 30, 8 * calls, 15 * calls);
  await crowd(call, "NOT_YET", 30, 25 * calls, Infinity);
  await crowd(() => submit(nodes, "k", "i", "C", {}, { key: "k", issuedAt: "t" }), "OVERLOADED", 30, 2 * calls, budgeted);

  // Commands that may have been executed have a second budget, and so twice the retries fit.
  const answers = new Map();
  let made = 0;
  const mixed = () => client.submit("k", made++ % 2 ? "begun" + made : "new", "C", {});
  const unknownOnce = (url) => url.includes("begun") && !answers.has(url) && answers.set(url, true);
  await crowd(mixed, "OVERLOADED", 30, budgeted + 300, 2 * budgeted, unknownOnce);
}

main();
