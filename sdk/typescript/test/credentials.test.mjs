// A token travels only where nobody else can read it, and its commands go to one tenant.
import { deepEqual, equal, ok, rejects, throws } from "node:assert/strict";
import { once } from "node:events";
import { createServer, setGlobalProxyFromEnv } from "node:http";
import { test } from "node:test";
import { App, Client, NotExecutedError, OutcomeUnknownError } from "writ";
import { encodeFrame } from "../dist/link.js";

function setEnv(t, name, value) {
  process.env[name] = value;
  t.after(() => delete process.env[name]);
}

async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

test("a token needs loopback, verified TLS or the option insecure", (t) => {
  const client = (url, options) => new Client({ nodes: ["http://localhost:7401", url], token: "secret", ...options });
  for (const host of ["LocalHost", "127.0.0.1:7401", "127.8.9.1", "127.1", "[::1]:7401", "[0:0::1]", "[::ffff:127.0.0.1]"]) client(`http://${host}`);
  for (const host of ["n1:7401", "192.0.2.1", "localhost.example", "127.0.0.1.example", "[2001:db8::1]"]) {
    for (const token of [{}, { token: () => "secret" }, { token: undefined, tokenFile: "token" }, { insecure: false }]) {
      throws(() => client(`http://${host}`, token), /without verified TLS: write https.*insecure/);
    }
    client(`http://${host}`, { insecure: true });
    client(`http://${host}`, { token: undefined });
    client(`https://${host}`);
  }
  setEnv(t, "NODE_TLS_REJECT_UNAUTHORIZED", "0");
  throws(() => client("https://n1"), /unset NODE_TLS_REJECT_UNAUTHORIZED/);
});

test("a worker checks the addresses that it is given, and those that it learns", async (t) => {
  setEnv(t, "WRIT_TOKEN", "secret");
  await rejects(new App("a.v1").start({ nodes: ["http://n1.invalid:7401"] }), /WRIT_INSECURE/);

  // The address 0.0.0.0 leads to this machine, but does not count as loopback.
  let event;
  const node = createServer().on("upgrade", ({ headers: { host } }, socket) => {
    const learned = host.startsWith("0.0.0.0"), nodes = [{ id: "n2", address: `0.0.0.0:${node.address().port}` }];
    if (learned) event.resolve("connected");
    socket.on("error", () => undefined).on("data", (data) => data.includes('"leave"') && socket.destroy());
    socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: writ-worker/1\r\n\r\n");
    socket.write(encodeFrame({ type: "ping", node: learned ? "n2" : "n1", current: true, nodes }));
  });
  const nodes = [await listen(t, node)];
  t.mock.method(console, "error", (text) => text.includes("without verified TLS") && event.resolve("refused"));
  for (const [variable, insecure, outcome] of [["", undefined, "refused"], ["true", undefined, "connected"], ["1", false, "refused"], ["0", true, "connected"]]) {
    event = Promise.withResolvers();
    setEnv(t, "WRIT_INSECURE", variable);
    const worker = await new App("a.v1").start({ nodes, insecure });
    equal(await event.promise.finally(() => worker.stop()), outcome);
  }
});

/** Starts a node that follows a script of faults, and logs each request with the tenant that it expects. */
async function tenantNode(t, tenant, ...faults) {
  const node = { tenant, faults, log: [] };
  node.url = await listen(t, createServer(({ method, headers, socket }, response) => {
    const expected = decodeURIComponent(headers["writ-expected-tenant"] ?? ""), fault = node.faults.shift();
    const answer = (status, body, named = { "Writ-Tenant": encodeURIComponent(node.tenant) }) => response.writeHead(status, named).end(JSON.stringify(body));
    node.log.push(`${method} ${expected}`.trim());
    if (fault === "move") node.tenant = "nord";
    if (fault === "drop") socket.destroy();
    else if (fault === 404) answer(404, { reason: "NOT_FOUND", executed: "no" });
    else if (fault === 401) answer(401, { reason: "UNAUTHENTICATED", executed: "no" }, {});
    else if (fault === 502) answer(502, "", {});
    else if (method === "GET") answer(200, { tenant: node.tenant }, fault === "no header" ? {} : undefined);
    else if (expected && expected !== node.tenant) answer(403, { reason: "DENIED", executed: "no", metadata: { tenant: node.tenant, expected_tenant: expected } });
    else answer(200, { executed: "yes" });
  }));
  return node;
}

const clientOf = ({ url }, options) => new Client({ nodes: [url], token: "secret", ...options });
const send = (client, options) => client.submit("account", "a", "Deposit", {}, options);

test("a token for loopback does not go through a proxy", async (t) => {
  const node = await tenantNode(t, "süd"), proxy = await tenantNode(t, "süd");
  t.after(setGlobalProxyFromEnv({ http_proxy: proxy.url }));
  await send(clientOf(node));
  deepEqual([node.log, proxy.log], [["GET", "POST süd"], []]);

  await send(clientOf(node, { token: undefined }));
  await send(clientOf(node, { insecure: true }));
  deepEqual([node.log.length, proxy.log], [2, ["POST", "GET", "POST süd"]]);
});

test("a client learns its tenant once, before its first command", async (t) => {
  for (const faults of [[], [404], ["no header"], ["drop", 502]]) {
    const node = await tenantNode(t, "süd", ...faults), client = clientOf(node);
    deepEqual((await Promise.all([send(client), send(client)])).map(({ attempts }) => attempts), [1, 1]);
    deepEqual(node.log, [...Array(faults.length === 2 ? 3 : 1).fill("GET"), "POST süd", "POST süd"]);
  }
});

test("a failed lookup leaves the command unsent", async (t) => {
  for (const faults of [[401], Array(1000).fill("drop"), Array(1000).fill(502)]) {
    const node = await tenantNode(t, "süd", ...faults);
    await rejects(send(clientOf(node), { timeoutMs: 500, key: "k" }), (error) => error instanceof NotExecutedError && error.key === "k");
    ok(node.log.every((request) => request === "GET"));
  }
});

test("only a command that is not in doubt follows its token to another tenant", async (t) => {
  const moved = await tenantNode(t, "süd", "", "move");
  await send(clientOf(moved));
  deepEqual(moved.log, ["GET", "POST süd", "POST nord"]);

  const lost = await tenantNode(t, "süd", "", "drop", "move"), client = clientOf(lost);
  await rejects(send(client), (error) => error instanceof OutcomeUnknownError && error.metadata.expected_tenant === "süd");
  await send(client);
  deepEqual(lost.log, ["GET", "POST süd", "POST süd", "POST nord"]);
});

test("a client with a named tenant, its own fetch or no token looks nothing up", async (t) => {
  for (const options of [{ tenant: "süd" }, { fetch }, { token: undefined }]) {
    const node = await tenantNode(t, "süd");
    await send(clientOf(node, options));
    deepEqual(node.log, ["POST"]);
  }
});
