// Checks what ends a worker, and what it survives. Each case is a process.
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
  functionComputes: { timeout: 600e6, body: () => execSync("sleep 5") },
  functionBlocksBeyondTimeout: { timeout: 1e6, body: () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60e3), fatal: true },
};

async function runWorker({ timeout, handler = () => undefined, body }) {
  const node = createServer((_, response) => response.writeHead(503).end()).listen(0, "127.0.0.1");
  await once(node, "listening");
  const app = new App("idle.v1");
  app.runStep = () => (handler(), {});
  const worker = await app.start({ nodes: [`http://127.0.0.1:${node.address().port}`] });
  await once(node, "request"); // the watchdog has been started
  if (body) worker.watchdog.limitMs = 2000;
  if (timeout) worker.track({ timeout }, () => new Promise(() => body && body()));
  await worker.work({ tasks: [{ steps: [{ message: {} }] }] });
  await worker.stop();
  node.close();
  console.log("survived");
}

async function check(name) {
  const { stdout, signal } = await promisify(execFile)(process.execPath, [process.argv[1], name]).catch((error) => error);
  equal(signal || stdout, cases[name].fatal ? "SIGKILL" : "survived\n", name);
}

if (process.argv[2]) runWorker(cases[process.argv[2]]);
else Object.keys(cases).forEach(check);
