// Calls go to their entity's leader, through node:http. A server plays the nodes, and test/sdk repeats this with real ones.
import { deepEqual, equal, ok } from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, setGlobalProxyFromEnv } from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { App, Client, int } from "writ";
import { entityHash, xxhash64 } from "../dist/xxhash.js";

const app = new App("routes.v1"), Use = app.message("Use", { n: int(1) }), use = { kind: "meter", message: Use, reply: Use };
const OUTCOME = { executed: "yes", reply: {} }, NAMES = ["n0", "n1", "n2"];
const refusal = (reason, more) => ({ executed: "no", reason, ...more });
const range = (count) => Array.from({ length: count }, (_, i) => i);
const leaderOf = (id) => Number((entityHash("shop", "meter", id) * 3n) >> 64n);
/** An entity of each node. */
const IDS = range(3).map((node) => `m${range(100).find((i) => leaderOf(`m${i}`) === node)}`);
const routesOf = (address) => [200, { node: NAMES[address], tenant: "shop", leaders: NAMES }];

async function until(holds) {
  for (const end = Date.now() + 60_000; !(await holds()); await sleep(1)) ok(Date.now() < end, `waited in vain for ${holds}`);
}

/** Starts a server, and a client with some addresses of it. The first segment of the path is the number of the address. */
async function cluster(t, addresses = 3, options = {}) {
  const c = { lookups: [], arrivals: [], connections: 0, fetched: [], routes: routesOf, answer: () => OUTCOME };
  const server = createServer(async (request, response) => {
    const path = new URL(request.url, "http://node").pathname, address = Number(path[1]), body = await text(request);
    const respond = (status, ...bodies) => response.writeHead(status).end(bodies.map((each) => `${JSON.stringify(each)}\n`).join(""));
    if (path.endsWith(":routes")) return c.lookups.push(address) && respond(...(await c.routes(address)));
    if (request.method === "GET") return c.arrivals.push(["", address]) && respond(200, { state: {}, version: 1 });
    const ids = path.endsWith(":batch") ? body.trim().split("\n").map((line) => JSON.parse(line).id) : [path.split("/")[4]];
    c.arrivals.push(...ids.map((id) => [id, address]));
    c.fetched.push("sec-fetch-mode" in request.headers);
    const answer = await c.answer(address);
    if (!answer) return request.socket.destroy();
    if (!path.endsWith(":batch")) return respond(answer === OUTCOME ? 200 : 503, answer);
    response.setHeader("Content-Type", "application/x-ndjson");
    respond(200, ...ids.map((_, i) => ({ line: i + 1, ...answer })));
  });
  server.on("connection", () => c.connections++);
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  c.nodes = range(addresses).map((address) => `http://127.0.0.1:${server.address().port}/${address}`);
  c.client = new Client({ nodes: c.nodes, ...options });
  /** Makes a call for each id in turn, and returns the addresses that the attempts have reached. */
  c.pathOf = async (...ids) => {
    c.arrivals = [];
    for (const id of ids) await c.client.submit("meter", id, "Use");
    return c.arrivals.map(([, address]) => address).join("");
  };
  c.askNext = () => Object.assign(c.client.cluster.routes, { calls: Infinity });
  c.learn = () => c.askNext() && c.pathOf(IDS[0]).then(() => until(() => c.client.cluster.routes.addresses.every(({ name }) => name)));
  /** Makes calls, each of which may start lookups, until a condition holds. */
  c.askUntil = (holds) => until(async () => {
    Object.assign(c.client.cluster.routes, { calls: Infinity, nextLookup: 0 });
    return holds(await c.pathOf(...IDS));
  });
  c.stopAsking = () => (c.client.cluster.routes.nextLookup = Infinity);
  return c;
}

test("the hashes are those of Go", () => {
  const { prefixes, entities } = JSON.parse(readFileSync(new URL("../../testdata/hashes.json", import.meta.url)));
  const data = new DataView(Uint8Array.from(prefixes, (_, i) => 255 - i).buffer);
  deepEqual(prefixes.map((_, size) => xxhash64(data, size).toString(16)), prefixes);
  for (const [tenant, kind, id, want] of entities) equal(entityHash(tenant, kind, id).toString(16), want, id);
});

test("calls and batches go to the leaders", async (t) => {
  const c = await cluster(t);
  await c.learn();
  equal(await c.pathOf(...IDS), "012");
  c.arrivals = [];
  c.answer = () => until(() => c.arrivals.length === 3).then(() => OUTCOME); // the three batches must run at the same time
  await c.client.callMany(use, IDS.map((id) => ({ id, fields: {} })));
  deepEqual(c.arrivals.toSorted(([, a], [, b]) => a - b), IDS.map((id, node) => [id, node]));
});

test("a part with some outcomes lets the next one follow", async (t) => {
  const c = await cluster(t);
  await c.learn();
  c.answer = (address) => (address === leaderOf("m0") ? refusal("INVALID") : OUTCOME);
  const { errors } = await c.client.callMany(use, range(1100).map((i) => ({ id: `m${i}`, fields: {} }))).catch((error) => error);
  deepEqual([...errors.keys()], range(1100).filter((i) => leaderOf(`m${i}`) === leaderOf("m0")));
});

test("a client with one address, or with a fetch that is not that of Node.js, never asks", async (t) => {
  const clusters = [await cluster(t, 1), await cluster(t, 3, { fetch })], wrapped = await cluster(t), real = fetch;
  for (const c of [...clusters, wrapped]) c.askNext();
  for (const c of clusters) await c.pathOf(...IDS, ...IDS);
  t.mock.method(globalThis, "fetch", (...args) => real(...args)); // as in a browser
  await wrapped.pathOf(...IDS, ...IDS);
  deepEqual([...clusters, wrapped].flatMap(({ lookups }) => lookups), []);
});

test("neither a call nor the process waits for a lookup", async (t) => {
  const c = await cluster(t);
  c.routes = () => new Promise(() => undefined);
  c.answer = () => until(() => c.lookups.length === 3).then(() => OUTCOME);
  const program = `import { Client } from "writ";
    const client = new Client();
    client.cluster.routes.calls = Infinity;
    await client.submit("meter", "a", "Use");
    setImmediate(() => console.log(process.getActiveResourcesInfo().filter((name) => /TCP|Timeout/.test(name))));`;
  const options = { cwd: import.meta.dirname, env: { WRIT_URL: c.nodes.join() } };
  equal((await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], options)).stdout, "[]\n");
});

test("a client for each call needs no connection of its own, and only a busy client asks", async (t) => {
  const c = await cluster(t);
  for (const i of range(20)) await new Client({ nodes: c.nodes }).submit("meter", `m${i}`, "Use");
  ok(c.connections <= c.nodes.length, `${c.connections} connections`);
  await until(async () => (await c.pathOf(...IDS)) === "012");
});

test("a burst of calls reuses the connections of the one before", async (t) => {
  const c = await cluster(t, 1), burst = 260; // node:http would keep 256
  for (const round of [1, 2]) {
    const { promise, resolve } = Promise.withResolvers();
    c.answer = () => (c.arrivals.length === round * burst && resolve(OUTCOME)) || promise;
    await Promise.all(range(burst).map((i) => c.client.submit("meter", `m${i}`, "Use")));
  }
  equal(c.connections, burst);
});

test("stale reads stay with one replica", async (t) => {
  const c = await cluster(t);
  await c.learn();
  const replica = c.client.cluster.preferred;
  for (const id of IDS) {
    await c.pathOf(id);
    await c.client.read("meter", id, { stale: true });
    deepEqual(c.arrivals.map(([, address]) => address), [leaderOf(id), replica]);
  }
});

test("an old node is asked once", async (t) => {
  const c = await cluster(t);
  c.routes = (address) => (address === 0 ? [404, refusal("INVALID")] : routesOf(address));
  await c.askUntil(() => c.lookups.length > 10);
  equal(c.lookups.filter((address) => address === 0).length, 1);
  equal(await c.pathOf(IDS[1], IDS[2]), "12");
});

test("only overload and a deferred reply stay with the leader", async (t) => {
  const c = await cluster(t), pending = refusal("OUTCOME_UNKNOWN", { executed: "unknown", metadata: { pending_until: "later" } });
  await c.learn();
  c.stopAsking();
  for (const [first, path] of [[refusal("OVERLOADED"), "11"], [pending, "11"], [refusal("NOT_YET"), "12"]]) {
    c.answer = () => (c.arrivals.length === 1 ? first : OUTCOME);
    equal(await c.pathOf(IDS[1], ...IDS), `${path}012`, first.reason);
  }
});

test("a failure drops the routes, until the next lookups", async (t) => {
  for (const failure of [refusal("NOT_EXECUTED"), undefined]) {
    const c = await cluster(t);
    await c.learn();
    c.stopAsking();
    c.answer = (address) => (address === 1 ? failure : OUTCOME);
    equal(await c.pathOf(IDS[1], ...IDS), "12222");
    c.answer = () => OUTCOME;
    await c.askUntil((path) => path === "012");
  }
});

test("a silent leader is avoided", async (t) => {
  const c = await cluster(t), thaw = Promise.withResolvers();
  await c.learn();
  c.stopAsking();
  c.answer = (address) => (address === 1 ? thaw.promise : OUTCOME);
  const waiting = c.pathOf(IDS[1]);
  await until(() => c.arrivals.length === 1);
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 501);
  equal(await c.pathOf(IDS[1]), "2");
  thaw.resolve(OUTCOME);
  await waiting;
  equal(await c.pathOf(...IDS), "012");
});

test("a balancer leads nothing", async (t) => {
  const c = await cluster(t, 4), asked = () => c.lookups.filter((address) => address === 3).length;
  c.routes = (address) => routesOf(address === 3 ? asked() % 3 : address);
  await c.askUntil(() => asked() > 2);
  await c.askUntil((path) => equal(path, "012") ?? asked() > 6);
});

test("a client keeps fetch only if the program may depend on it", async (t) => {
  const c = await cluster(t, 1), real = fetch, DISPATCHER = Symbol.for("undici.globalDispatcher.2");
  const usesFetch = ({ pathOf, fetched } = c) => pathOf("a").then(() => fetched.pop());
  equal(await usesFetch(), false);
  equal(await usesFetch(await cluster(t, 1, { fetch })), true);
  equal(await usesFetch(), false, "with the default dispatcher");

  const replaced = t.mock.method(globalThis, "fetch", (...args) => real(...args));
  equal(await usesFetch(), true);
  replaced.mock.restore();

  const usual = globalThis[DISPATCHER];
  for (const own of [new usual.constructor({ connections: 1 }), usual.compose((dispatch) => dispatch)]) {
    globalThis[DISPATCHER] = own;
    equal(await usesFetch().finally(() => (globalThis[DISPATCHER] = usual)), true);
  }
  const restore = setGlobalProxyFromEnv({ http_proxy: new URL(c.nodes[0]).origin });
  equal(await usesFetch().finally(restore), true);
  equal(await usesFetch(), false);
});
