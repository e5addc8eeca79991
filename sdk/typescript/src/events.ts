import type { Answer, Attempt } from "./transport.js";

// A node sends a batch at least every five seconds, so a stream that is silent for this long is dead.
export const MAX_SILENCE_MS = 20_000;

/** Yields the data of each server-sent event. It throws when the stream ends, because a node never ends one quietly. */
export async function* events(response: Answer, attempt: Attempt): AsyncGenerator<string, never> {
  const decoder = new TextDecoder();
  for (let line = ""; ; ) {
    const value = await attempt.within(MAX_SILENCE_MS, response.next());
    if (!value) throw new Error("the stream has ended");
    const [first, ...rest] = decoder.decode(value, { stream: true }).split("\n");
    line += first;
    for (const next of rest) {
      if (line.startsWith("data: ")) yield line.slice("data: ".length);
      line = next;
    }
  }
}
