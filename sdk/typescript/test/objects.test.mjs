// Messages can be instances of classes, and the library can run in a test runner's sandbox.
import { deepStrictEqual as deepEqual, rejects } from "assert";
import { execFileSync } from "child_process";
import { createContext, runInContext } from "vm";
import { App, Client, World, bytes, int, marshal, nested, str, time } from "writ";

class Price {
  get cents() {
    return 500;
  }
}

class Basket extends Price {
  get lines() {
    return [new Price()];
  }
}

const app = new App("objects.v1"), Line = app.message("Line", { cents: int(1) });
const Order = app.message("Order", { cents: int(1), lines: nested(2, Line).repeated(), count: int(3), constructor: str(4) });
const orders = app.kind("order", Order), plain = { cents: 500, lines: [{ cents: 500 }] };
const put = orders.command(Order, Line, (c, s) => {
  s.lines.push(new Price());
  return new Price();
});

deepEqual(marshal(Order, new Basket()), marshal(Order, plain));
deepEqual(Line.create(new Price()), { cents: 500 });
const world = new World(app);
deepEqual([world.call(put, "a", {}), ...world.get(orders, "a").lines], [{ cents: 500 }, { cents: 500 }]);

const sandbox = createContext();
const Mixed = app.message("Mixed", { at: time(1), sums: int(2).byInt(), data: bytes(3) });
const mixed = () => ({ at: new Date(5000), sums: new Map([[1, 2]]), data: Uint8Array.of(3) });
deepEqual(marshal(Mixed, runInContext(`(${mixed})()`, sandbox)), marshal(Mixed, mixed()));

/** Loads the library as Jest does, in a context that has only the named globals of Node.js. */
const IN_SANDBOX = `
  import { equal } from "node:assert/strict";
  import { once } from "node:events";
  import { readFileSync } from "node:fs";
  import { createServer } from "node:http";
  import { SourceTextModule, createContext, runInContext } from "node:vm";

  const context = createContext(), own = runInContext("Object.getOwnPropertyNames(globalThis)", context), modules = new Map();
  for (const name of Object.getOwnPropertyNames(global)) if (!own.includes(name)) Object.defineProperty(context, name, { get: () => global[name] });
  const load = (name) => modules.getOrInsertComputed(name, () => new SourceTextModule(readFileSync("dist/" + name, "utf8"), { context }));
  await load("./index.js").link(load);
  await load("./index.js").evaluate();

  const { Empty, sendHttp } = load("./index.js").namespace, vendor = createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  await once(vendor, "listening");
  const run = load("./functions.js").namespace.runnerOf(Empty, Empty, () => sendHttp("http://127.0.0.1:" + vendor.address().port));
  for (const timeout of [30e6, 3600e6]) equal((await run({ timeout, message: {} })).error, undefined);
  vendor.close();
  vendor.closeAllConnections();`;

async function check() {
  let sent;
  const fetch = async (_, { body }) => {
    sent = JSON.parse(body);
    return new Response('{"reason": "INVALID", "executed": "no"}', { status: 400 });
  };
  // A value of another type makes a client send JSON.
  await rejects(new Client({ nodes: ["http://127.0.0.1"], fetch }).call(put, "a", Object.assign(new Basket(), { count: "2" })));
  deepEqual(sent, { ...plain, count: "2" });

  const client = new Client({ nodes: ["http://127.0.0.1"], fetch });
  for (const send of [client.submit, client.query]) {
    for (const fields of [new Basket(), { lines: [new Price()] }, { byId: new Map([["a", new Price()]]) }]) {
      await rejects(send.call(client, "order", "a", "Order", fields), /getter .*cents would not be sent.*toJSON/);
    }
    const own = { a: Object.assign(new Price(), { toJSON: () => 1 }), get b() { return 2; }, c: new (class { n = 3; })(), d: JSON.rawJSON("4.0") };
    await rejects(send.call(client, "order", "a", "Order", own), { reason: "INVALID" });
    deepEqual(sent, { a: 1, b: 2, c: { n: 3 }, d: 4 });
  }

  execFileSync(process.execPath, ["--experimental-vm-modules", "--no-warnings", "--input-type=module", "--eval", IN_SANDBOX]);
}

check();
