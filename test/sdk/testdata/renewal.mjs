// Sends commands to the studio and watches it, while its token is replaced. See renewal_test.go.
import { rejects } from "assert";
import { existsSync } from "fs";
import { readFile } from "fs/promises";
import { setTimeout as sleep } from "timers/promises";
import { Client } from "writ";

const [tokenFile, stop] = process.argv.slice(2), access = { nodes: process.env.WRIT_URL.split(","), tls: { ca: process.env.WRIT_CA } };
const clients = [new Client({ ...access, tokenFile }), new Client({ ...access, token: () => readFile(tokenFile, "utf8") })];

async function watch(seen) {
  for await (const { entities } of clients[0].watch("typescript", { existing: true })) for (const { id } of entities) seen.add(id);
}

async function main() {
  const seen = new Set(), sent = [], watching = watch(seen); // an early failure ends the process
  for (; !existsSync(stop); await sleep(100)) {
    const id = `film${sent.length}`;
    await clients[sent.length % 2].submit("typescript", id, "Told");
    sent.push(id);
  }
  while (!sent.every((id) => seen.has(id))) await sleep(50);
  console.log(`sent ${sent.length}`);
  await rejects(watching, { reason: "UNAUTHENTICATED" });
}

main();
