/** Runs sink functions. Nothing waits for them, so they do not delay handlers. */
import { runAttempt } from "./attempts.js";
import { marshalFor, received } from "./codec.js";
import { refusalOf } from "./context.js";
import { failure } from "./failure.js";
import { type Address, EMPTY, type RawCall, type Result } from "./protocol.js";
import type { Given, Message, Returned } from "./schema.js";
import { continueTrace } from "./tracing.js";

// A node keeps no more of a reply, and a frame could not hold one of any size.
const MAX_REPLY = 1 << 20;
const MAX_TIMER_MS = 2 ** 31 - 1;

/** One attempt to send a request to a sink function. */
export interface SinkCall {
  /** The same in every attempt, also after a restore. Pass it to the external system as the idempotency key. */
  readonly key: string;
  readonly tenant: string;
  /** The entity that has emitted the request. */
  readonly source: Address;
  /** The id to which the request was emitted. */
  readonly id: string;
  /** Whether an earlier attempt may have taken effect, or may still be running. */
  readonly inDoubt: boolean;
  /** Aborts at the sink's timeout. */
  readonly signal: AbortSignal;
  /**
   * Aborts when nobody wants the result: the call was given up or repeated, or has had no node for 30 s. Nothing
   * is interrupted. The function may stop by throwing, which leaves the outcome unknown. Only a test's own call lacks it.
   */
  readonly unwanted?: AbortSignal;
  readonly traceparent: string;
  /** The number of this attempt, from 1. An earlier one may have reached no worker. Only a test's own call lacks it. */
  readonly attempt?: number;
  /** The request's deadline. A call in doubt is repeated after it too. */
  readonly deadline?: Date | undefined;
}

/** A call as a worker passes it. */
export type NumberedCall = SinkCall & { readonly attempt: number; readonly unwanted: AbortSignal };

/** The function that Sink.function takes. */
export type SinkFunction<Q, R, C = SinkCall> = (call: C, request: Q) => Returned<R> | PromiseLike<Returned<R>>;
export type RunCall = (call: RawCall, quiet?: boolean) => Promise<Result>;

/** Returns the runner of a function. Its promises never fail. */
export function runnerOf<Q extends object, R extends object>(request: Message<Q>, reply: Message<R>, body: SinkFunction<Q, R, NumberedCall>): RunCall {
  return async (raw, quiet) => {
    const { sink, key, tenant, source, id, message, timeout, in_doubt: inDoubt = false, traceparent = "", attempt = 1, deadline } = raw;
    let decoded: Q;
    try {
      decoded = received(request, message.data ?? EMPTY);
    } catch (error) {
      const problem = error instanceof Error ? error.message : String(error);
      if (!quiet) console.error(`writ: the sink ${sink} cannot read the request with the key ${key}: ${problem}`);
      // The function has not run, so this attempt has had no effect.
      return { not_yet: { pause: 0, reason: "UNREADABLE_REQUEST", message: `its request ${request.name}: ${problem}`.slice(0, 4096), unreachable: true } };
    }
    const timeoutMs = Math.min(Math.ceil(timeout / 1000), MAX_TIMER_MS);
    const abort = new AbortController(), timer = setTimeout(() => abort.abort(), timeoutMs);
    const { unwanted = new AbortController().signal } = raw;
    let returned = false;
    try {
      const call = { key, tenant, source, id, inDoubt, traceparent, attempt, deadline: deadline ? new Date(deadline / 1000) : undefined, signal: abort.signal, unwanted };
      const run = () => continueTrace(traceparent, () => body(call, decoded));
      const value = await runAttempt({ timeoutMs, repeatable: raw.key_window !== undefined }, run);
      returned = true;
      const data = marshalFor("result", reply, reply.names.size === 0 ? {} : (value as Given<R>));
      return data.length < MAX_REPLY ? { reply: data } : { reply: data.slice(0, MAX_REPLY), reply_size: data.length };
    } catch (error) {
      const decision = refusalOf(error);
      if (!returned && (decision?.reject || decision?.not_yet)) return decision;
      if (!quiet && !unwanted.aborted) console.error(`writ: the function of the sink ${sink} failed for the key ${key}:`, error);
      return { ...failure(error, "it threw a value that is not an Error"), unencodable: returned };
    } finally {
      clearTimeout(timer);
    }
  };
}
