// Calls for the seconds in each line of the input, and then prints its calls and its CPU seconds. clients.py starts it.
import { createInterface } from "node:readline";

const { App, Client, int, str } = await import(process.env.LIBRARY);
const [accounts, tasks] = process.argv.slice(2).map(Number);
const app = new App("writ.account.v1"), money = (name) => app.message(name, { amount_minor: int(1), currency: str(2) });
const deposit = { kind: "account", message: money("Deposit"), reply: money("Balance") };
const client = new Client({ nodes: process.env.WRIT_URL.split(","), token: process.env.WRIT_TOKEN });

for await (const seconds of createInterface(process.stdin)) {
  const end = performance.now() + 1000 * seconds, began = process.cpuUsage();
  let calls = 0;
  await Promise.all(Array.from({ length: tasks }, async () => {
    for (; performance.now() < end; calls++) await client.call(deposit, `account-${Math.floor(Math.random() * accounts)}`, { amount_minor: 1, currency: "EUR" });
  }));
  const { user, system } = process.cpuUsage(began);
  console.log(calls, (user + system) / 1e6);
}
