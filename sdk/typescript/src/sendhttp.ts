/** Sends the HTTP requests of sink functions, and tells a failure to connect from a lost reply. */
import { NotYet } from "./context.js";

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

/**
 * Works like fetch, for a sink function, but follows no redirects. If no connection was made, the request has certainly
 * had no effect, and sendHttp throws NotYet. The call can then still expire at its deadline. Any other error leaves the
 * outcome unknown. Use sendHttp only for a function's first request that has an effect.
 */
export async function sendHttp(url: string | URL, init: Omit<RequestInit, "redirect"> = {}): Promise<Response> {
  try {
    // After a redirect, a refused connection would hide that the first request has arrived.
    return await fetch(String(url), { ...init, redirect: "manual" });
  } catch (error) {
    const cause = (error as { cause?: Failure } | undefined)?.cause;
    if (!cause || !isUnsent(cause)) throw error;
    const unsent = new NotYet(1000, "NO_CONNECTION", `${new URL(String(url)).host}: ${cause.code}`);
    Object.assign(unsent.result.not_yet ?? {}, { unreachable: true });
    throw unsent;
  }
}
