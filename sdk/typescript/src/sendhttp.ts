/** Sends the HTTP requests of sink functions, and tells a failure to connect from a lost reply. */
import { isRepeatable, longestTimeoutMs } from "./attempts.js";
import { NotYet } from "./context.js";
import { type Dispatcher, Observer, patient, withDispatcher } from "./dispatchers.js";
import { causesOf } from "./failure.js";

// After this time without a response, the fetch of Node.js and Bun gives up.
const FETCH_TIMEOUT_MS = 300_000;

// These codes occur only before a request is sent. They decide where its dispatcher cannot be observed.
const NOT_CONNECTED = /^(ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|UNABLE_TO_VERIFY_LEAF_SIGNATURE)$|^(?!ERR_SSL_).*CERT/;

/**
 * Says that a sink function has made no connection to a host, so that this attempt has had no effect. Writ retries with
 * growing pauses until the request's deadline, and reports the sink as failing. Throw it only if the client sends each
 * request once: otherwise a refused retry can hide a request that has arrived.
 */
export class NoConnection extends NotYet {
  constructor(host: string) {
    super(1000, "NO_CONNECTION", host);
    Object.assign(this.result.not_yet ?? {}, { unreachable: true });
  }
}

interface Failure {
  message?: string;
  cause?: Failure;
  code?: string;
  syscall?: string;
  /** The failure of each address of a host that has several. */
  errors?: Failure[];
}

function isUnsent({ code = "", syscall, errors }: Failure): boolean {
  return errors?.length ? errors.every(isUnsent) : syscall === "connect" || NOT_CONNECTED.test(code);
}

/** Returns the code of a failure to connect, or else the message of its innermost cause. */
function describe(error: unknown): string {
  const all = [error, ...causesOf(error)] as (Failure | undefined)[];
  return all.find((one) => one?.syscall)?.code ?? all.at(-1)?.message ?? "aborted";
}

/** What differs between the runtimes' versions of fetch. */
interface Fetcher {
  /** Completes the options of a request, so that it is sent once, and can wait for the given time. */
  options(init: RequestInit & { dispatcher?: Dispatcher }, timeoutMs: number, observer: Observer): object;
  /** Returns the cause of an error that proves that no connection was made. */
  unsent(error: Failure): string | undefined;
}

const onNode: Fetcher = {
  options(init, timeoutMs, observer) {
    if (init.dispatcher) return { ...init, dispatcher: observer.watch(init.dispatcher) };
    const dispatcher = timeoutMs > FETCH_TIMEOUT_MS && patient(timeoutMs);
    return dispatcher ? { ...init, dispatcher } : init;
  },
  unsent: ({ cause }) => (cause && isUnsent(cause) ? String(cause.code) : undefined),
};

// Bun and Deno repeat a request whose reused connection breaks, so each request gets a new one.

const onBun: Fetcher = {
  options: (init, timeoutMs) => ({ ...(timeoutMs > FETCH_TIMEOUT_MS && { timeout: false }), ...init, keepalive: false }),
  unsent: (error) => (isUnsent(error) || /^(ECONNREFUSED|ConnectionRefused|FailedToOpenSocket)$/.test(error.code ?? "") ? error.code : undefined),
};

/** Moves the code of a broken connection into a cause. Stripe's client repeats a request if it sees that code, even with retries off. */
function asOnNode(error: Failure): Failure {
  return error.code === "ECONNRESET" || error.code === "EPIPE" ? Object.assign(new TypeError(error.message), { cause: error }) : error;
}

const { Bun, Deno } = globalThis as { Bun?: object; Deno?: { createHttpClient(options: { poolMaxIdlePerHost: 0 }): object } };
let denoClient: object | undefined;

const onDeno: Fetcher = {
  options: (init) => ({ ...init, client: (denoClient ??= Deno?.createHttpClient({ poolMaxIdlePerHost: 0 })) }),
  unsent: (error) => /\): client error \(Connect\): (.*)/.exec((error.cause ?? error).message ?? "")?.[1],
};

/** A client that the caller has made may repeat requests, so its errors prove nothing. */
const onOwnDenoClient: Fetcher = { options: (init) => init, unsent: () => undefined };

function fetcherFor(init: object): Fetcher {
  if (Deno) return (init as { client?: object }).client ? onOwnDenoClient : onDeno;
  return Bun ? onBun : onNode;
}

/**
 * Works like fetch, for a sink function, but follows no redirects, and waits for the sink's whole timeout.
 * If no connection was made, the request has certainly
 * had no effect, and sendHttp throws NoConnection. The call can then still expire at its deadline. Any other error leaves the
 * outcome unknown. Use sendHttp only for a function's first request that has an effect.
 */
export async function sendHttp(url: string | URL | Request, init: Omit<RequestInit, "redirect"> = {}): Promise<Response> {
  const fetcher = fetcherFor(init), observer = new Observer(), target = typeof url === "object" && "url" in url ? url : String(url);
  // After a redirect, a refused connection would hide that the first request has arrived.
  const start = () => fetch(target, { ...fetcher.options(init, longestTimeoutMs(), observer), redirect: "manual" });
  try {
    // A server can close a shared connection at any moment, which leaves its requests in doubt.
    return await (fetcher === onNode ? withDispatcher(start, isRepeatable() ? undefined : "receiver", observer) : start());
  } catch (error) {
    const failure = (error ?? {}) as Failure, unsent = observer.isUnsent(error);
    const cause = unsent === undefined ? fetcher.unsent(failure) : unsent ? describe(error) : undefined;
    if (cause === undefined) throw Bun ? asOnNode(failure) : error;
    throw new NoConnection(`${new URL(typeof target === "string" ? target : target.url).host}: ${cause}`);
  }
}
