// Messages can be instances of classes, and the library can run in a test runner's sandbox.
import { deepStrictEqual as deepEqual, rejects } from "assert";
import { once } from "events";
import { readFileSync } from "fs";
import { createServer } from "http";
import { compileFunction, createContext, runInContext } from "vm";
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

const sandbox = createContext(), own = runInContext("Object.getOwnPropertyNames(globalThis)", sandbox);
const Mixed = app.message("Mixed", { at: time(1), sums: int(2).byInt(), data: bytes(3) });
const mixed = () => ({ at: new Date(5000), sums: new Map([[1, 2]]), data: Uint8Array.of(3) });
deepEqual(marshal(Mixed, runInContext(`(${mixed})()`, sandbox)), marshal(Mixed, mixed()));

const modules = new Map();

/** Loads a module as Jest does, in a context that has only the named globals of Node.js. */
function load(name) {
  if (!modules.has(name)) {
    modules.set(name, {});
    compileFunction(readFileSync(`dist/cjs/${name}`, "utf8"), ["exports", "require"], { parsingContext: sandbox })(modules.get(name), load);
  }
  return modules.get(name);
}

async function check() {
  let sent;
  const fetch = async (_, { body }) => {
    sent = JSON.parse(body);
    return new Response('{"reason": "INVALID", "executed": "no"}', { status: 400 });
  };
  // A value of another type makes a client send JSON.
  await rejects(new Client({ nodes: ["http://127.0.0.1"], fetch }).call(put, "a", Object.assign(new Basket(), { count: "2" })));
  deepEqual(sent, { ...plain, count: "2" });

  for (const name of Object.getOwnPropertyNames(global)) if (!own.includes(name)) Object.defineProperty(sandbox, name, { get: () => global[name] });
  const { Empty, sendHttp } = load("./index.js"), vendor = createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  await once(vendor, "listening");
  const run = load("./functions.js").runnerOf(Empty, Empty, () => sendHttp(`http://127.0.0.1:${vendor.address().port}`));
  for (const timeout of [30e6, 3600e6]) deepEqual((await run({ timeout, message: {} })).error, undefined);
  vendor.close();
  vendor.closeAllConnections();
}

check();
