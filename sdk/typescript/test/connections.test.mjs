// Checks when sendHttp reuses a connection.
import { equal, ok } from "assert";
import { once } from "events";
import { createServer } from "http";
import { Empty, sendHttp } from "writ";
import { runnerOf } from "../dist/functions.js";

const KEYED = { key_window: 1 };

async function run(settings, body) {
  equal((await runnerOf(Empty, Empty, body)({ timeout: 60e6, message: {}, ...settings })).error, undefined);
}

async function check() {
  const used = new Set();
  const vendor = createServer(({ socket }, response) => {
    response.end(JSON.stringify(used.has(socket)));
    used.add(socket);
  }).listen(0, "127.0.0.1");
  await once(vendor, "listening");
  const url = `http://127.0.0.1:${vendor.address().port}/`;

  async function reuses(settings, send = () => sendHttp(url)) {
    const reused = [];
    await run(settings, async () => {
      for (let i = 0; i < 5; i++) reused.push(await (await send()).json());
    });
    return reused.includes(true);
  }

  ok(await reuses(KEYED));
  ok(!(await reuses({})));
  ok(!(await reuses({ timeout: 3600e6 })));
  ok(!(await reuses({}, () => sendHttp(new global.Request(url)))));
  ok(await reuses({}, () => global.fetch(url)));
  await run({}, async () => ok(await reuses(KEYED)));
  await run(KEYED, async () => ok(!(await reuses({}))));

  const version = [2, 1].map((n) => Symbol.for(`undici.globalDispatcher.${n}`)).filter((symbol) => global[symbol]);
  const dispatcher = new global[version[0]].constructor({ connections: 1 });
  ok(await reuses({}, () => sendHttp(url, { dispatcher })));
  for (const symbol of version) global[symbol] = dispatcher;
  ok(await reuses({}));
  vendor.close();
  vendor.closeAllConnections();
}

check();
