// Tests the conversion of JavaScript values, and aborting. It needs a node in WRIT_URL, with WRIT_TOKEN and WRIT_CA.
import assert from "assert/strict";
import { Client, NotExecutedError, OutcomeUnknownError } from "writ";

async function main() {
  const client = new Client({ nodes: [process.env.WRIT_URL], token: process.env.WRIT_TOKEN, tls: { ca: process.env.WRIT_CA } });
  const deposit = (amount_minor, options, id = "values") => client.submit("account", id, "Deposit", { amount_minor, currency: "EUR" }, options);

  await assert.rejects(deposit(2 ** 53 + 2), /bigint/);
  await assert.rejects(deposit(NaN), /finite/);
  await assert.rejects(deposit(1, {}, ".."), /directory/);
  await assert.rejects(deposit(1, { signal: AbortSignal.abort() }), NotExecutedError);
  assert.equal((await client.read("account", "values")).version, 0);

  const waiting = new AbortController();
  const pending = client.submit("waiter", "aborted", "Act", { what: "1m" }, { signal: waiting.signal });
  await client.read("waiter", "aborted", { minVersion: 1 });
  waiting.abort();
  await assert.rejects(pending, OutcomeUnknownError);

  const watching = new AbortController();
  for await (const batch of client.watch("account", { signal: watching.signal })) {
    assert.ok(batch.cursor);
    watching.abort();
  }
}

main();
