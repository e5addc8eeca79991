// Checks that a worker survives a pause during a handler, and late handlers beside a function. Each case is a process.
import { equal } from "assert";
import { execFile, execSync } from "child_process";
import { once } from "events";
import { createServer } from "http";
import { promisify } from "util";
import { App } from "writ";

const cases = {
  paused: { handler: () => execSync(`kill -STOP ${process.pid}; sleep 7; kill -CONT ${process.pid}`) },
  blocksBesideShortCall: { timeout: 30e6, handler: () => execSync("sleep 7") },
  loopsBesideLongCall: { timeout: 600e6, handler: () => { for (;;); } },
};

async function runWorker({ timeout, handler }) {
  const node = createServer((_, response) => response.writeHead(503).end()).listen(0, "127.0.0.1");
  await once(node, "listening");
  const app = new App("idle.v1");
  app.runStep = () => (handler(), {});
  const worker = await app.start({ nodes: [`http://127.0.0.1:${node.address().port}`] });
  await once(node, "request"); // the watchdog has been started
  if (timeout) worker.track({ timeout }, () => new Promise(() => undefined));
  await worker.work({ tasks: [{ steps: [{ message: {} }] }] });
  await worker.stop();
  node.close();
  console.log("survived");
}

async function check(name) {
  const { stdout } = await promisify(execFile)(process.execPath, [process.argv[1], name]);
  equal(stdout, "survived\n", name);
}

if (process.argv[2]) runWorker(cases[process.argv[2]]);
else Object.keys(cases).forEach(check);
