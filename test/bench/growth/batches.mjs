// Prints the CPU seconds of single calls and of callMany, in one line for each run. batches.py starts it.
import { App, Client, int, str } from "../../../sdk/typescript/dist/index.js";

const [commands, entities, runs] = process.argv.slice(2).map(Number);
const Use = new App("batches.v1").message("Use", { units: int(1), product: str(2) });
const use = { kind: "meter", message: Use, reply: Use }, client = new Client({ nodes: [process.env.WRIT_URL] });
const items = Array.from({ length: commands }, (_, i) => ({ id: String(i % entities), fields: { units: 1, product: "storage" } }));

async function seconds(work) {
  const began = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(began);
  return (user + system) / 1e6;
}

async function singles() {
  for (const { id, fields } of items) await client.call(use, id, fields);
}

for (let run = 0; run < runs; run++) console.log(await seconds(singles), await seconds(() => client.callMany(use, items)));
