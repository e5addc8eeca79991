/** Keeps track of the running sink functions, so that sendHttp can fit a request to its sink. */
import { tryLoad } from "./node.js";

/** One run of a sink function. */
export interface Attempt {
  readonly timeoutMs: number;
  /** Whether the call is repeated after a lost reply. */
  readonly repeatable: boolean;
}

const running = new Set<Attempt>();
let unrepeatable = 0;
const hooks = tryLoad("async_hooks"), current = hooks && new hooks.AsyncLocalStorage<Attempt>();

/** Runs a sink function. */
export async function runAttempt<T>(attempt: Attempt, body: () => T): Promise<Awaited<T>> {
  running.add(attempt);
  if (!attempt.repeatable) unrepeatable++;
  try {
    return await (current ? current.run(attempt, body) : body());
  } finally {
    running.delete(attempt);
    if (!attempt.repeatable) unrepeatable--;
  }
}

/** Reports whether the caller is known to be a running sink function. */
export function isInFunction(): boolean {
  const own = current?.getStore();
  return own !== undefined && running.has(own);
}

/** Returns a time that covers the timeout of the calling function, whichever that is. */
export function longestTimeoutMs(): number {
  let longest = 0;
  for (const { timeoutMs } of running) longest = Math.max(longest, timeoutMs);
  return longest;
}

/** Reports whether the calling function is known to be repeated after a lost reply. */
export function isRepeatable(): boolean {
  if (unrepeatable === 0) return running.size > 0;
  const own = current?.getStore();
  return own !== undefined && own.repeatable && running.has(own);
}
