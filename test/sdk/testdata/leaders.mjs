// Makes one deposit into each account, with one client that prefers leaders: leaders.mjs URLS ID...
import { Client } from "writ";

async function main([urls, ...ids]) {
  const client = new Client({ nodes: urls.split(","), preferLeaders: true });
  for (const id of ids) await client.submit("account", id, "Deposit", { amount_minor: 1, currency: "EUR" });
}

main(process.argv.slice(2));
