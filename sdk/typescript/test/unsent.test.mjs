// sendHttp throws NoConnection exactly if its request was never started, also behind a proxy.
import { deepEqual, equal, rejects } from "node:assert/strict";
import { once } from "node:events";
import { createServer, setGlobalProxyFromEnv } from "node:http";
import { createServer as createTcpServer } from "node:net";
import { test } from "node:test";
import { NoConnection, sendHttp } from "writ";

const POST = { method: "POST", body: "{}" }, inDoubt = (error) => !(error instanceof NoConnection);

async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections?.());
  return `127.0.0.1:${server.address().port}`;
}

async function useProxy(t, server, exceptions = "") {
  const url = `http://user:secret@${await listen(t, server)}`;
  t.after(setGlobalProxyFromEnv({ http_proxy: url, https_proxy: url, no_proxy: exceptions }));
}

for (const [name, answer] of Object.entries({ refuses: "HTTP/1.1 502 Bad Gateway\r\n\r\n", drops: "", "breaks TLS in": "HTTP/1.1 200 OK\r\n\r\n" })) {
  test(`a proxy ${name} the tunnel`, async (t) => {
    await useProxy(t, createServer().on("connect", (_, socket) => socket.resume().end(answer)));
    await rejects(sendHttp("https://127.0.0.1:1234/", POST), NoConnection);
  });
}

test("a handshake breaks, or outlasts the signal", async (t) => {
  await rejects(sendHttp(`https://${await listen(t, createTcpServer((socket) => socket.resume().end()))}`, POST), NoConnection);
  const abort = new AbortController(), sockets = [];
  const silent = await listen(t, createTcpServer((socket) => (sockets.push(socket), abort.abort())));
  await rejects(sendHttp(`https://${silent}`, { ...POST, signal: abort.signal }), NoConnection);
  for (const socket of sockets) socket.destroy();
});

test("a lost or late reply stays in doubt", async (t) => {
  const abort = new AbortController();
  await rejects(sendHttp(`http://${await listen(t, createServer(() => abort.abort()))}`, { ...POST, signal: abort.signal }), inDoubt);
  const dropping = () => createServer(({ socket }) => socket.destroy());
  await rejects(sendHttp(`http://${await listen(t, dropping())}`, POST), inDoubt);
  await useProxy(t, dropping());
  await rejects(sendHttp("http://127.0.0.1:1234/", POST), inDoubt);
});

test("a wrapper of fetch that sends again leaves the call in doubt", async (t) => {
  const dropping = await listen(t, createServer(({ socket }) => socket.destroy())), real = fetch;
  t.mock.method(globalThis, "fetch", (url, init) => real(url, init).catch(() => real(`http://${dropping}`, init)));
  await rejects(sendHttp(`https://${dropping}`, POST), inDoubt);
});

test("with a proxy, each request keeps its route and has a connection of its own", async (t) => {
  const sockets = new Set(), seen = [];
  const server = (name) => createServer(({ socket, headers }, response) => {
    sockets.add(socket);
    seen.push(`${name} ${"proxy-authorization" in headers}`);
    response.end();
  });
  const direct = await listen(t, server("direct"));
  await useProxy(t, server("proxy"), direct);
  for (const host of [direct, "127.0.0.1:1234"]) for (let i = 0; i < 3; i++) await (await sendHttp(`http://${host}/`, POST)).text();
  deepEqual(seen, [...Array(3).fill("direct false"), ...Array(3).fill("proxy true")]);
  equal(sockets.size, 6);
});
