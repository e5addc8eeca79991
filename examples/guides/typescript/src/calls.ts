/** Uses the guides' kinds on the cluster of "writ dev", and prints the results. */
import { add, listWishes, members, wish } from "./carts.js";
import { orders, pay, place } from "./orders.js";
import { sales, sell, tills } from "./tills.js";
// [START call]
import { BatchError, Client, NotExecutedError, OutcomeUnknownError, RejectedError } from "./writ/index.js";

const client = new Client({ nodes: ["http://127.0.0.1:7401", "http://127.0.0.1:7411", "http://127.0.0.1:7421"] });

const cart = await client.call(add, "c1", { count: 2 }, { key: "request-1" });
console.log("items:", cart.items);
// [END call]

// [START errors]
const key = "request-2", issuedAt = new Date(); // store both before the first attempt

try {
  await client.call(add, "c1", { count: 500 }, { key, issuedAt });
  console.log("executed");
} catch (error) {
  if (error instanceof OutcomeUnknownError) console.log("retry later with", key, issuedAt);
  else if (error instanceof RejectedError) console.log("rejected:", error.reason);
  else if (error instanceof NotExecutedError) console.log("not executed:", error.message);
  else throw error;
}
// [END errors]

// [START many]
const items = [
  { id: "c2", fields: { count: 1 }, key: "event-1" },
  { id: "c3", fields: { count: 2 }, key: "event-2" },
  { id: "c4", fields: { count: 500 }, key: "event-3" },
];
try {
  await client.callMany(add, items);
} catch (error) {
  if (!(error instanceof BatchError)) throw error;
  // The other commands were executed.
  for (const [i, failure] of error.errors) console.log("failed:", items[i].id, failure.reason);
}
// [END many]

await client.call(wish, "ann", { product: "tea", count: 1 }, { key: "wish-1" });
// [START read]
const member = await client.get(members, "ann");
const page = await client.ask(listWishes, "ann", {});
console.log("points:", member.points, "wishes:", page.wishes.length);
// [END read]

// [START find]
if ((await client.find(members, "nobody")) === undefined) console.log("no such member");
// [END find]

// [START untyped]
const fields = { amount_minor: 500, currency: "EUR" };
const outcome = await client.submit("account", "carol", "Deposit", fields, { key: "order-1" });
console.log("version:", outcome.version);
// [END untyped]

for (const [id, card] of [["o1", "visa"], ["o2", "expired"]]) {
  await client.call(place, id, { amount_minor: 500 }, { key: "place" });
  await client.call(pay, id, { card }, { key: "pay" });
}

// [START watch]
for await (const batch of client.watch(orders, { id: "o2", existing: true })) {
  const status = batch.entities.pop()?.state?.status;
  if (status === "paid" || status === "declined") {
    console.log("o2:", status);
    break;
  }
}
// [END watch]

// [START list]
for await (const order of client.list(orders, { index: "by_status", value: "paid" })) {
  console.log("paid:", order.id, order.state?.receipt);
}
// [END list]

await client.call(sell, "main", { amount_minor: 800 }, { key: "sale-1" });
// [START journal]
for await (const sale of client.journal(tills, "main", sales)) {
  console.log("sale:", sale.amount_minor);
}
// [END journal]
