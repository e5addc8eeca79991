/** Sends the HTTP requests of sink functions, and tells a failure to connect from a lost reply. */
import { NotYet } from "./context.js";
import { longestTimeoutMs } from "./functions.js";

// After this time without a response, the fetch of Node.js gives up.
const FETCH_TIMEOUT_MS = 300_000;

// Node.js gives these codes only to failures before a request is sent. Some other codes also occur after that.
const NOT_CONNECTED = /^(ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|UNABLE_TO_VERIFY_LEAF_SIGNATURE)$|^(?!ERR_SSL_).*CERT/;

interface Failure {
  code?: string;
  syscall?: string;
  /** The failure of each address of a host that has several. */
  errors?: Failure[];
}

function isUnsent({ code = "", syscall, errors }: Failure): boolean {
  return errors?.length ? errors.every(isUnsent) : syscall === "connect" || NOT_CONNECTED.test(code);
}

/** What sends the requests of fetch in Node.js. */
interface Dispatcher {
  dispatch(options: object, handler: object): boolean;
}

/** Returns the global dispatcher, which exists once fetch has been called. Its version must fit the handler of fetch. */
function globalDispatcher(handler?: object): Dispatcher {
  const version = (n: number) => (globalThis as unknown as Record<symbol, Dispatcher | undefined>)[Symbol.for(`undici.globalDispatcher.${n}`)];
  return ((handler && "onRequestStart" in handler && version(2)) || version(1)) as Dispatcher;
}

/** Passes requests to the global dispatcher, and extends its limits for the headers and for a silent body. */
const patient = {
  dispatch(options: object, handler: object): boolean {
    const ms = longestTimeoutMs(), limits = ms > FETCH_TIMEOUT_MS ? { headersTimeout: ms, bodyTimeout: ms } : {};
    return globalDispatcher(handler).dispatch({ ...options, ...limits }, handler);
  },
  get isMockActive(): boolean | undefined { // fetch passes another form of the body to a MockAgent
    return (globalDispatcher() as { isMockActive?: boolean } | undefined)?.isMockActive;
  },
};

/**
 * Works like fetch, for a sink function, but follows no redirects, and waits for the sink's whole timeout.
 * If no connection was made, the request has certainly
 * had no effect, and sendHttp throws NotYet. The call can then still expire at its deadline. Any other error leaves the
 * outcome unknown. Use sendHttp only for a function's first request that has an effect.
 */
export async function sendHttp(url: string | URL, init: Omit<RequestInit, "redirect"> = {}): Promise<Response> {
  try {
    // After a redirect, a refused connection would hide that the first request has arrived.
    return await fetch(String(url), { dispatcher: patient, ...init, redirect: "manual" } as RequestInit);
  } catch (error) {
    const cause = (error as { cause?: Failure } | undefined)?.cause;
    if (!cause || !isUnsent(cause)) throw error;
    const unsent = new NotYet(1000, "NO_CONNECTION", `${new URL(String(url)).host}: ${cause.code}`);
    Object.assign(unsent.result.not_yet ?? {}, { unreachable: true });
    throw unsent;
  }
}
