import { RetryBudget } from "./budget.js";
import { inBackground } from "./dial.js";
import { hasFetchOfNode, hasOwnDispatcher, mayUseProxy } from "./dispatchers.js";
import { parseObject } from "./json.js";
import { process } from "./node.js";
import { Routes } from "./routes.js";
import type { TokenTenant } from "./tenant.js";
import { viaHttp } from "./tls.js";
import { TokenSource, authorization } from "./token.js";
import { currentTraceparent } from "./tracing.js";
import { type Answer, Attempt, type Outgoing, type Transport, mayPass, viaFetch } from "./transport.js";
import type { ClientOptions } from "./types.js";

// URL has normalized the host, so that each address has one spelling.
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\]|\[::ffff:7f[\da-f]{2}:[\da-f]+\])$/;

const LOOKUP_TIMEOUT_MS = 5000;

/** The validated addresses and credentials of a client. */
export class Cluster {
  readonly nodes: string[];
  readonly headers: Record<string, string> = { "Content-Type": "application/json" };
  readonly tokens: TokenSource;
  readonly budget = new RetryBudget();
  readonly outcomeBudget = new RetryBudget();
  readonly timeoutMs: number;
  readonly routes: Routes;
  /** The index of the node for calls that need no leader, or whose leader is not known. It is the last to have answered one. */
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
  private readonly hasTlsFiles: boolean;
  private readonly viaFetch: Transport;
  private readonly viaHttp: Transport;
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
    this.hasOwnFetch = Boolean(ownFetch);
    this.hasTlsFiles = Boolean(tls);
    this.viaFetch = viaFetch(ownFetch);
    this.viaHttp = viaHttp(tls);
    this.routes = new Routes(this.nodes.length);
    this.preferred = Math.floor(Math.random() * this.nodes.length);
  }

  /** Throws if others could read the token on its way to a node. */
  checkPrivate(url: string): void {
    if (!this.guardsToken) return;
    const fix = !LOOPBACK.test(new URL(url).hostname) && missingProtection(url);
    if (fix) throw new TypeError(`the token would be sent to ${url} without verified TLS: ${fix}, or give the option insecure (for a worker, also WRIT_INSECURE=1)`);
  }

  /** Sends a request to the node with an index. */
  send(index: number, request: Outgoing, attempt: Attempt): Promise<Answer> {
    const url = this.nodes[index] ?? "";
    return (this.needsFetch(url) ? this.viaFetch : this.viaHttp)(url, request, attempt);
  }

  /** Reports whether the runtime has no better way than fetch, or the program may depend on it. */
  private needsFetch(url: string): boolean {
    if (this.hasOwnFetch) return true;
    if (this.hasTlsFiles || (hasFetchOfNode() && !hasOwnDispatcher())) return false;
    return !(this.guardsToken && missingProtection(url) && mayUseProxy()); // a proxy could read a token that is meant to stay on this machine
  }

  /**
   * Starts the lookups of routes that are due. No call waits for them, or fails with them. There are none in a browser, or
   * through a fetch of the program, which may choose its own node or expect only the program's requests.
   */
  refreshRoutes(): void {
    if (!this.routes.wantsLookups || this.hasOwnFetch) return;
    if (!(this.hasTlsFiles || hasFetchOfNode() || "Bun" in globalThis || "Deno" in globalThis)) return;
    for (const index of this.routes.beginLookups()) this.lookUpRoutes(index).catch(() => this.routes.lookupFailed(index));
  }

  private async lookUpRoutes(index: number): Promise<void> {
    const attempt = new Attempt(), timer = inBackground(LOOKUP_TIMEOUT_MS, attempt.abort);
    try {
      const headers = { ...this.headers, ...authorization(this.tokens.value) };
      const answer = await this.send(index, { method: "GET", path: "/v1/:routes", headers, connection: "background" }, attempt), text = await answer.text();
      if (answer.status === 401 || mayPass(answer.status)) this.routes.lookupFailed(index);
      else this.routes.learn(index, parseObject(text) ?? {});
    } finally {
      clearTimeout(timer);
      attempt.end();
    }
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
