/** Adds up the balances in the output of "writ export --kind account --states". */
// [START read]
import { stdin } from "node:process";
import { createInterface } from "node:readline";

let total = 0n;
for await (const line of createInterface({ input: stdin })) {
  total += BigInt(JSON.parse(line).value.amount_minor);
}
console.log(`total: ${total}`);
// [END read]
