// Checks that sendHttp outwaits the limits of fetch, which this test shortens, if its sink's timeout is long.
import { equal, rejects } from "assert";
import { once } from "events";
import { createServer } from "http";
import { Empty, sendHttp } from "writ";
import { runnerOf } from "../dist/functions.js";

async function check() {
  const waiting = [];
  const vendor = createServer((request, response) => (request.url === "/slow" ? waiting.push(response) : response.end())).listen(0, "127.0.0.1");
  await once(vendor, "listening");
  const url = `http://127.0.0.1:${vendor.address().port}/`;
  await sendHttp(url);
  for (const dispatcher of [1, 2].map((version) => Symbol.for(`undici.globalDispatcher.${version}`))) {
    const usual = global[dispatcher];
    if (usual) global[dispatcher] = { dispatch: (options, handler) => usual.dispatch(options.headersTimeout > 300e3 ? options : { ...options, headersTimeout: 1 }, handler) };
  }

  const call = runnerOf(Empty, Empty, () => sendHttp(`${url}slow`))({ timeout: 3600e6, message: {} });
  await once(vendor, "request");
  await rejects(global.fetch(`${url}slow`));
  for (const response of waiting) response.end();
  equal((await call).error, undefined);
  vendor.close();
  vendor.closeAllConnections();
}

check();
