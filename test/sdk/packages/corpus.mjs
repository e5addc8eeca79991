// Stores generated instances of installed packages' zod schemas on a node, and counts the schemas that come back equal.
import { deepEqual, ok } from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { App, Client, NotExecutedError, decode, json } from "writ";
import { z } from "zod";

const MODULES = ["@modelcontextprotocol/sdk/types.js", "@modelcontextprotocol/sdk/shared/auth.js", "@ag-ui/core/schemas"];
const INSTANCES = 5, PER_APP = 50;

const modules = await Promise.all(MODULES.map((name) => import(name)));
const schemas = modules.flatMap(Object.entries).filter(([, schema]) => schema?._zod);
const input = JSON.stringify(schemas.map(([, schema]) => z.toJSONSchema(schema, { io: "input", unrepresentable: "any" })));
const candidates = JSON.parse(execFileSync("python", ["instances.py"], { input, maxBuffer: 1 << 28 }));
const cases = schemas.map(([name, schema], i) => {
  const valid = candidates[i].map((value) => schema.safeParse(value)).filter(({ success }) => success);
  return { name, schema, values: valid.slice(0, INSTANCES).map(({ data }) => data) };
}).filter(({ values }) => values.length > 0);

const client = new Client({ nodes: [process.env.WRIT_URL] });

/** JSON, like zod, does not tell an undefined property from an absent one. */
function defined(value) {
  if (Array.isArray(value)) return value.map(defined);
  if (value?.constructor !== Object) return value;
  return Object.fromEntries(Object.entries(value).filter(([, item]) => item !== undefined).map(([key, item]) => [key, defined(item)]));
}

/** Reports whether all values are accepted. It fails if an accepted one has changed. */
async function comeBack({ name, kind, put, values }) {
  for (const value of values) {
    let reply;
    try {
      reply = await client.call(put, "a", { value });
    } catch (error) {
      if (!(error instanceof TypeError || error instanceof NotExecutedError)) throw error;
      console.log(`refused: ${name}: ${error.message}`);
      return false;
    }
    const shown = decode(kind.state, (await client.read(kind.name, "a")).value);
    for (const read of [reply, await client.get(kind, "a"), shown]) deepEqual(defined({ [name]: read.value }), defined({ [name]: value }));
  }
  return true;
}

let equal = 0;
for (let first = 0; first < cases.length; first += PER_APP) {
  const app = new App(`schemas${first}.v1`);
  const declared = cases.slice(first, first + PER_APP).map((own, i) => {
    const holder = app.message(`M${i}`, { value: json(1, own.schema) }), kind = app.kind(`schema${first + i}`, holder);
    return { ...own, kind, put: kind.command(holder, holder, (_, s, { value }) => Object.assign(s, { value })) };
  });
  writeFileSync("manifest", `${app.manifest()}\n`);
  execFileSync(process.env.WRIT_NODE, ["deploy", "--", "cat", "manifest"], { stdio: "pipe" });
  const worker = await app.start();
  for (const own of declared) equal += await comeBack(own);
  await worker.stop();
}
console.log(`${equal} of ${cases.length} schemas come back equal; ${schemas.length - cases.length} had no instance`);
ok(cases.length >= 100 && equal >= 0.98 * cases.length);
