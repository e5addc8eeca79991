import { RetryBudget } from "./budget.js";
import { mayUseProxy } from "./dispatchers.js";
import { process } from "./node.js";
import type { TokenTenant } from "./tenant.js";
import { fetchWith } from "./tls.js";
import { TokenSource } from "./token.js";
import { currentTraceparent } from "./tracing.js";
import type { ClientOptions } from "./types.js";

// URL has normalized the host, so that each address has one spelling.
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\]|\[::ffff:7f[\da-f]{2}:[\da-f]+\])$/;

/** The validated addresses and credentials of a client. */
export class Cluster {
  readonly nodes: string[];
  readonly headers: Record<string, string> = { "Content-Type": "application/json" };
  readonly tokens: TokenSource;
  readonly budget = new RetryBudget();
  readonly outcomeBudget = new RetryBudget();
  readonly timeoutMs: number;
  readonly fetch: typeof fetch;
  /** The index of the node that answered last. */
  preferred: number;
  /** The latest tenant that a node has named, unless the client names one itself. */
  ownTenant: TokenTenant | undefined;
  readonly traceparent: ClientOptions["traceparent"];
  /** Whether the client must know its tenant before a command. With the caller's own fetch, each request may have another. */
  readonly learnsTenant: boolean;
  /** The lookup of the tenant that is under way. It never fails. */
  lookup: Promise<void> | undefined;
  /** The clock of a test's Runtime, if that is the cluster. It then makes the retries itself. */
  virtualTime: (() => Date) | undefined;
  private readonly guardsToken: boolean;
  private readonly hasOwnFetch: boolean;
  private readonly direct = { http: fetchWith({}, "http"), https: fetchWith({}) };
  /** Set once the caller's fetch seems to choose each request's token or tenant. One call then says nothing about the next. */
  private tenantVaries = false;

  constructor({ nodes = process?.env?.WRIT_URL?.split(",").filter((url) => url.trim()), token, tokenFile, insecure, tenant, timeoutMs, traceparent, tls, fetch: ownFetch }: ClientOptions) {
    this.traceparent = traceparent ?? currentTraceparent;
    if (!Array.isArray(nodes) || nodes.length === 0) {
      throw new TypeError("nodes must list the URL of at least one node, such as http://127.0.0.1:7401, or WRIT_URL must be set");
    }
    this.nodes = nodes.map((url: string) => url.trim().replace(/\/+$/, ""));
    for (const url of this.nodes) {
      if (!/^https?:\/\/[^/?#@\s]+(\/[^?#\s]*)?$/.test(url)) {
        throw new TypeError(`"${url}" is not the URL of a node's HTTP port: write it as http://127.0.0.1:7401`);
      }
    }
    if (tls && this.nodes.some((url) => url.startsWith("http:"))) throw new TypeError("a node's URL would not use TLS: write https://");
    if (tls && ownFetch) throw new TypeError("tls has no effect on your own fetch: give only one of them");
    this.tokens = new TokenSource({ token, tokenFile });
    this.guardsToken = Boolean(token || tokenFile) && insecure !== true;
    for (const url of this.nodes) this.checkPrivate(url);
    this.learnsTenant = Boolean(token || tokenFile) && tenant === undefined && !ownFetch;
    if (tenant === "") throw new TypeError("the tenant is empty: name one, or leave it out for the token's own");
    if (tenant !== undefined) this.headers["Writ-Tenant"] = encodeURIComponent(tenant);
    this.timeoutMs = timeoutMs ?? 60_000;
    this.fetch = tls ? fetchWith(tls) : (url, init) => (ownFetch ?? this.fetchFor(String(url)))(url, init); // browsers refuse fetch as a method of ours
    this.hasOwnFetch = Boolean(ownFetch);
    this.preferred = Math.floor(Math.random() * this.nodes.length);
  }

  /** Throws if others could read the token on its way to a node. */
  checkPrivate(url: string): void {
    if (!this.guardsToken) return;
    const fix = !LOOPBACK.test(new URL(url).hostname) && missingProtection(url);
    if (fix) throw new TypeError(`the token would be sent to ${url} without verified TLS: ${fix}, or give the option insecure (for a worker, also WRIT_INSECURE=1)`);
  }

  /** Returns the global fetch, unless a proxy could read a token that is meant to stay on this machine. */
  private fetchFor(url: string): typeof fetch {
    return this.guardsToken && missingProtection(url) && mayUseProxy() ? this.direct[url.startsWith("http:") ? "http" : "https"] : fetch;
  }

  /** Remembers the tenant that a node has named for a token. */
  noteTenant(token: string, tenant: string): void {
    if (!tenant || this.headers["Writ-Tenant"]) return;
    const moved = this.ownTenant?.token === token && this.ownTenant.tenant !== tenant;
    this.tenantVaries ||= this.hasOwnFetch && (!token || moved);
    this.ownTenant = this.tenantVaries ? undefined : { token, tenant };
  }
}

/** Returns how to get verified TLS for a URL, or false if it has that. */
function missingProtection(url: string): string | false {
  if (url.startsWith("http:")) return "write https://";
  return !("Deno" in globalThis) && process?.env?.NODE_TLS_REJECT_UNAUTHORIZED === "0" && "unset NODE_TLS_REJECT_UNAUTHORIZED"; // Deno asks for permission to read it
}

/** Returns text if it can be sent in a header. The error never repeats it, because it may be secret. */
export function printable(what: string, text: string): string {
  if (typeof text !== "string" || !/^[ -~]+$/.test(text)) {
    throw new TypeError(`${what} must not be empty, and must be printable ASCII`);
  }
  return text;
}
