// Deposits 5 EUR, once for each key:
//
//   node deposit.mjs KEY ISSUED_AT http://127.0.0.1:7401 http://127.0.0.1:7411
import {submit} from "./submit.mjs";

const [key, issuedAt, ...nodes] = process.argv.slice(2);
const outcome = await submit(nodes, "account", "alice", "Deposit", {amount_minor: 500, currency: "EUR"},
  {key, issuedAt, token: process.env.WRIT_TOKEN});
console.log(JSON.stringify(outcome));
process.exitCode = outcome.executed === "yes" ? 0 : 1;
