/** Ends a process whose event loop is blocked. */
import { load, process, tryLoad } from "./node.js";

const TICK_MS = 500;

// The slots that the watchdog's thread shares with the main thread. A limit of 0 is none.
const BEATS = 0, HANDLER_LIMIT_MS = 1, LIMIT_MS = 2, PATIENT_UNTIL_S = 3, DEBUGGING = 4, SLOTS = 5;

// It counts ticks, so a pause of the process adds only one.
const THREAD = `Promise.all([import("node:worker_threads"), import("node:fs")]).then(([{ workerData }, fs]) => {
  const slot = (index) => Atomics.load(workerData, index);
  let seen = 0, ms = 0;
  setInterval(() => {
    const handler = slot(${HANDLER_LIMIT_MS}), limit = handler || (process.uptime() >= slot(${PATIENT_UNTIL_S}) && slot(${LIMIT_MS}));
    const beats = slot(${BEATS});
    ms = beats === seen && !slot(${DEBUGGING}) ? ms + ${TICK_MS} : 0;
    seen = beats;
    if (!limit || ms < limit) return;
    const cause = handler ? "a handler has run for five seconds" : "a sink function or other code blocks the event loop";
    fs.writeSync(2, "writ: " + cause + ", so the worker exits\\n");
    process.kill(process.pid, "SIGKILL");
  }, ${TICK_MS});
});`;

export class Watchdog {
  /** Unless this is set, the rest of the program may block the process while no function runs. */
  ownsProcess = false;
  private readonly shared = new Int32Array(new SharedArrayBuffer(SLOTS * Int32Array.BYTES_PER_ELEMENT));
  private readonly functions = new Set<{ timesOutAt: number }>(); // in whole seconds of process.uptime

  /** limitMs is for how long other code than a handler may block the process, once all functions have timed out. */
  constructor(private readonly limitMs: number) {}

  get debugging(): boolean {
    return Atomics.load(this.shared, DEBUGGING) !== 0;
  }

  /** Starts the thread, and returns the function that stops it. */
  start(): () => Promise<unknown> {
    const inspector = tryLoad("inspector");
    const thread = new (load("worker_threads")).Worker(THREAD, { eval: true, workerData: this.shared, execArgv: [] });
    thread.unref();
    const tick = () => {
      Atomics.store(this.shared, DEBUGGING, inspector?.url() ? 1 : 0);
      this.update();
    };
    tick();
    const timer = setInterval(tick, TICK_MS / 5);
    return () => (clearInterval(timer), thread.terminate());
  }

  /** Shows that the process is not blocked. */
  beat(): void {
    Atomics.add(this.shared, BEATS, 1);
  }

  /** Sets the limit for each of the handlers that begin now, or 0 once they have ended. */
  limitHandlers(ms: number): void {
    this.beat();
    Atomics.store(this.shared, HANDLER_LIMIT_MS, ms);
  }

  /** Lets a sink function block the process until its timeout. Call the result when it has ended. */
  allowFunction(timeoutMs: number): () => void {
    const running = { timesOutAt: Math.min(Math.ceil(process.uptime() + timeoutMs / 1000), 2 ** 31 - 1) };
    this.functions.add(running);
    this.update();
    return () => {
      this.functions.delete(running);
      this.update();
    };
  }

  private update(): void {
    let latest = 0;
    for (const { timesOutAt } of this.functions) latest = Math.max(latest, timesOutAt);
    this.beat();
    Atomics.store(this.shared, PATIENT_UNTIL_S, latest);
    Atomics.store(this.shared, LIMIT_MS, this.ownsProcess || this.functions.size > 0 ? this.limitMs : 0);
  }
}
