// Stops workers at all points of their start, beside a node that sends work as early and as late as it can.
import { deepStrictEqual } from "assert";
import { once } from "events";
import { createServer } from "http";
import { setTimeout as sleep } from "timers/promises";
import { App } from "writ";
import { encodeFrame } from "../dist/link.js";
import { Watchdog } from "../dist/watchdog.js";

Watchdog.prototype.start = () => () => undefined; // a thread for each worker would take most of the time

const WORKERS = 300, AT_ONCE = 30;
const work = Buffer.concat([
  encodeFrame({ type: "tasks", tasks: [{ steps: [{ message: {} }] }] }),
  encodeFrame({ type: "call", call: { number: 1, timeout: 60e6, source: {}, message: {} } }),
]);
const runs = new Set(); // what has run, and in which phase of its worker
const closings = [];

// The node accepts the app "late<N>.v1" after N milliseconds. It sends work then, and again after the worker's leave.
const node = createServer().on("upgrade", async (request, socket) => {
  closings.push(new Promise((closed) => socket.on("close", closed)));
  socket.on("error", () => socket.destroy());
  await sleep(Number(/late(\d+)/.exec(request.url)[1]));
  socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: writ-worker/1\r\n\r\n");
  socket.write(Buffer.concat([encodeFrame({ type: "ping", node: "n1", current: true }), work]));
  socket.on("data", (data) => socket.writable && data.includes('"leave"') && socket.end(Buffer.concat([work, encodeFrame({ type: "bye" })])));
});

// Without lifeMs, the worker runs until it has done its work.
async function startAndStop(delayMs, lifeMs) {
  const app = new App(`late${delayMs}.v1`);
  let phase = "running";
  const handled = Promise.withResolvers(), called = Promise.withResolvers();
  app.runStep = () => (runs.add(`handler ${phase}`), handled.resolve(), {});
  app.runCall = async () => (runs.add(`function ${phase}`), called.resolve(), { reply: new Uint8Array() });
  const worker = await app.start({ nodes: [`http://127.0.0.1:${node.address().port}`] });
  await (lifeMs === undefined ? Promise.all([handled.promise, called.promise]) : sleep(lifeMs));
  await worker.stop();
  phase = "stopped";
}

async function check() {
  await once(node.listen(0, "127.0.0.1"), "listening");
  await startAndStop(0); // on a busy machine, all others may stop before their work begins
  await Promise.all(Array.from({ length: AT_ONCE }, async (_, first) => {
    for (let i = first; i < WORKERS; i += AT_ONCE) await startAndStop(i % 2 === 0 ? 0 : 2 * i, i % 100);
  }));
  await Promise.all(closings);
  node.close();
  deepStrictEqual([...runs].sort(), ["function running", "handler running"]);
}

check();
