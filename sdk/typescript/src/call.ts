import type { RetryBudget } from "./budget.js";
import { Cluster, printable } from "./cluster.js";
import { NotExecutedError, OutcomeUnknownError, type Problem, RejectedError, WritError } from "./errors.js";
import { type JsonObject, isObject, parseObject } from "./json.js";
import { TenantPin, type TokenTenant } from "./tenant.js";
import { authorization, waitFor } from "./token.js";
import { type Answer, Attempt, mayPass } from "./transport.js";
import type { CallOptions } from "./types.js";

export const RETRIED = new Set(["NOT_EXECUTED", "OVERLOADED", "NOT_YET", "OUTCOME_UNKNOWN", "IN_FLIGHT"]);

// The first attempts are short, so that a frozen node is left quickly. Later ones outlast the 30 seconds
// for which a node waits for a deferred reply.
const MIN_ATTEMPT_MS = 5_000;
const MAX_ATTEMPT_MS = 35_000;
export const MIN_PAUSE_MS = 25;
const MAX_PAUSE_MS = 2_000;

// No retry starts this close to the deadline. Cutting it off would turn "not executed" into "unknown".
export const LAST_ATTEMPT_MS = 250;

// For this long after its first failure, a call retries without a token of the budget, unless a node says that it
// is overloaded. That covers an election, so that an empty budget does not slow a failover.
const FAILOVER_PERIOD_MS = 5_000;

// A node reads this many bytes of a request's path and headers. Beyond that, it may reset the connection.
const MAX_HEAD = 64 << 10;

// Node.js gives these codes to failures before a request is sent. A browser gives none, so there every
// failure counts as possibly sent.
const NOT_CONNECTED = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/;
const UNTRUSTED = /CERT|^UNABLE_TO_VERIFY_LEAF_SIGNATURE$/;

export interface Request {
  method: "GET" | "POST";
  path: string;
  headers?: Record<string, string> | undefined;
  body?: string | Uint8Array | undefined;
  /** Set only for a command. */
  key?: string | undefined;
  issuedAt?: Date | undefined;
  /** What the response must repeat: the entity as kind/id, and the key. */
  subject?: readonly [string, string] | undefined;
  /** The kind and the id whose leader should get the request. A stale read has none, and can go to any replica. */
  entity?: readonly [string, string] | undefined;
  /** Whether it waits for a version, so that a late answer says nothing about the node. */
  waits?: boolean | undefined;
  /** Makes the request and its response carry protobuf. */
  typed?: true | undefined;
}

const TENANT_LOOKUP: Request = { method: "GET", path: "/v1/" };

/** The attempts of one request. After a failure, its methods wait for the next attempt or throw the final error. */
export class Call {
  attempts = 0;
  /** The bearer token of the current attempt. */
  token = "";
  /** Set if that replaces one for which the previous attempt was refused. */
  protected renewed = false;
  protected index: number;
  /** The address of the entity's leader when the call began, if that was known. */
  private firstLeader: number | undefined;
  protected readonly deadline: number;
  private attemptMs = MIN_ATTEMPT_MS;
  protected pauseMs = MIN_PAUSE_MS;
  protected inDoubt = false;
  private readonly pin = new TenantPin();
  /** Whether this is a command whose every attempt expects the tenant that the client has learned. */
  private readonly expectsTenant: boolean;
  /** What the client knew when the current attempt, or the first one in doubt, began. Then the tenant that the latest answer has named. */
  private knownTenant: TokenTenant | undefined;
  private answeredTenant = "";
  /** Set once an attempt has got no answer, because the idle connections may have met the same fate. */
  private needsNewConnection = false;
  protected attemptBegan = 0;
  protected failingSince: number | undefined;
  protected needsToken = false;
  private readonly headers: Record<string, string>;
  private readonly untrusted = new Set<number>();

  constructor(protected readonly cluster: Cluster, protected readonly request: Request, private readonly options: CallOptions) {
    const timeoutMs = options.timeoutMs ?? cluster.timeoutMs;
    if (!(timeoutMs > 0)) throw new RangeError(`timeoutMs is ${timeoutMs}: give a positive number`);
    this.index = this.firstNode();
    this.expectsTenant = cluster.learnsTenant && request.key !== undefined;
    const traceparent = cluster.traceparent?.();
    this.headers = { ...cluster.headers, ...request.headers, ...(traceparent && { traceparent: printable("the traceparent", traceparent) }) };
    this.deadline = performance.now() + timeoutMs;
    const size = Object.values(request.headers ?? {}).reduce((sum, value) => sum + value.length, request.path.length);
    if (size > MAX_HEAD) {
      const detail = `the request's path and headers have ${size} bytes, limit of HTTP headers is ${MAX_HEAD}: shorten the id or the key`;
      throw this.finalError({ reason: "TOO_LARGE", detail, metadata: { limit: "of HTTP headers", max: String(MAX_HEAD), size: String(size) } });
    }
  }

  /** Repeats the request until a response has status 200 and the field expected. */
  async run(expected: string): Promise<JsonObject> {
    if (this.expectsTenant && !this.cluster.ownTenant) await this.learnTenant();
    for (;;) {
      if (this.cluster.tokens.due) await this.awaitToken();
      const attempt = this.begin();
      let response: Answer, text: string;
      try {
        [response, text] = await this.exchange(attempt);
      } catch (error) {
        await this.failed(error);
        continue;
      }
      const body = parseObject(text);
      if (this.request === TENANT_LOOKUP && response.status !== 401) { // any answer has the header, unless a proxy removes it
        if (typeof body?.tenant === "string") this.cluster.noteTenant(this.token, encodeURIComponent(body.tenant));
        if (this.cluster.ownTenant) {
          this.succeeded();
          return {};
        }
      }
      if (response.status === 200 && this.isComplete(body, expected)) {
        this.succeeded();
        return body ?? {};
      }
      await this.refused(response.status, body, response.header("Retry-After"));
    }
  }

  private async exchange(attempt: Attempt): Promise<[Answer, string]> {
    const { routes } = this.cluster, measuresSilence = this.request.entity && !this.request.waits;
    this.cluster.refreshRoutes();
    if (measuresSilence) routes.beginWait(this.index, this.attemptBegan);
    try {
      const response = await attempt.within(this.limit(), this.send(attempt)), text = await this.read(response, attempt);
      this.checkSubject(response);
      this.noteTenant(response);
      routes.answered(this.index);
      return [response, text];
    } finally {
      attempt.end();
      if (measuresSilence) routes.endWait(this.index);
    }
  }

  protected read(response: Answer, attempt: Attempt): Promise<string> {
    return attempt.within(this.limit(), response.text());
  }

  protected isComplete(body: JsonObject | undefined, expected: string): boolean {
    return body?.[expected] !== undefined && (!this.request.key || body.executed === "yes");
  }

  /** Asks a node for the token's tenant, unless another call does so in time. A failure leaves the command unsent. */
  private async learnTenant(): Promise<void> {
    const { cluster, options: { signal } } = this;
    if (cluster.lookup && !signal?.aborted) await waitFor(cluster.lookup, this.limit(), signal);
    if (!cluster.ownTenant) {
      const lookup = new Call(cluster, TENANT_LOOKUP, { signal, timeoutMs: Math.max(1, this.deadline - performance.now()) }).run("tenant");
      const ended = () => void (cluster.lookup = undefined);
      cluster.lookup = lookup.then(ended, ended);
      await lookup.catch((error: unknown) => {
        if (!(error instanceof WritError)) throw error;
        this.attempts = error.attempts;
        throw this.finalError(error);
      });
    }
    this.index = this.firstNode();
  }

  private leader(): number | undefined {
    const { entity } = this.request;
    return entity && this.cluster.routes.leader(entity[0], entity[1]);
  }

  private firstNode(): number {
    this.firstLeader = this.leader();
    return this.cluster.routes.pick(this.firstLeader ?? this.cluster.preferred);
  }

  private nextNode({ reason, metadata }: Problem): number {
    // Another node would only forward such a call, and does not know of its earlier attempts.
    const leader = reason === "OVERLOADED" || metadata?.pending_until ? this.leader() : undefined;
    return leader === undefined ? this.cluster.routes.pick(this.index + 1, this.index) : this.cluster.routes.pick(leader);
  }

  /** Waits until the next attempt has an up-to-date bearer token. */
  async awaitToken(): Promise<void> {
    const { tokens } = this.cluster, { signal } = this.options;
    for (;;) {
      await tokens.refresh(this.deadline - performance.now(), signal);
      if (!tokens.absence || signal?.aborted) return;
      await this.retry({ reason: "NOT_EXECUTED", detail: tokens.absence }, true);
    }
  }

  begin(): Attempt {
    if (this.options.signal?.aborted) throw this.finalError({ reason: "", detail: "the call was aborted" });
    this.attempts++;
    this.token = this.cluster.tokens.value;
    Object.assign(this.headers, authorization(this.token));
    if (!this.expectsTenant || !this.inDoubt) this.knownTenant = this.cluster.ownTenant;
    this.answeredTenant = "";
    this.attemptBegan = performance.now();
    return new Attempt(this.options.signal);
  }

  /** The time limit of the current attempt. */
  limit(): number {
    return Math.max(1, Math.min(this.attemptMs, this.deadline - performance.now()));
  }

  send(attempt: Attempt): Promise<Answer> {
    const { method, path, body, typed } = this.request;
    const encoding = typed ? `${path.includes("?") ? "&" : "?"}encoding=protobuf` : "";
    const expected = this.expectsTenant ? this.knownTenant?.tenant : this.pin.expected(this.token);
    const headers = expected ? { ...this.headers, "Writ-Expected-Tenant": expected } : this.headers;
    return this.cluster.send(this.index, { method, path: path + encoding, headers, body, connection: this.needsNewConnection ? "new" : "any" }, attempt);
  }

  /** Converts a response to its declared type. A failure must not pass for a refusal of the command. */
  decode<T>(convert: () => T): T {
    try {
      return convert();
    } catch (error) {
      const reason = "UNREADABLE_REPLY", detail = error instanceof Error ? error.message : String(error);
      if (this.request.key === undefined) throw this.describe(new WritError({ reason, detail }));
      throw this.describe(new OutcomeUnknownError({ reason, detail: `the command was executed, but its reply does not fit the declared message: ${detail}` }));
    }
  }

  succeeded(): void {
    if (this.index !== this.firstLeader) this.cluster.preferred = this.index; // or stale reads would change their replica, and often go back in time
    this.answered();
  }

  /** Handles a response that is not a success. */
  async refused(status: number, body?: JsonObject, retryAfter?: string): Promise<void> {
    // A proxy says only the status, and a stream's end only the reason. Never renew twice in a row, because a function
    // may return another bad token each time.
    const renews = (status === 401 || (body?.reason === "UNAUTHENTICATED" && !body.rejected)) && !this.renewed;
    const timeLeft = () => this.deadline - performance.now();
    this.renewed = renews && (await this.cluster.tokens.renewed(this.token, timeLeft(), this.options.signal)) && timeLeft() > LAST_ATTEMPT_MS;
    if (this.renewed) return;
    if (!body?.reason || (body.executed !== "no" && body.executed !== "unknown")) {
      if (status === 414 || status === 431) { // the request was not read
        const detail = `the request's path and headers exceed a proxy's limit, or a node's of ${MAX_HEAD} bytes`;
        return this.retry({ reason: "TOO_LARGE", detail, metadata: { limit: "of HTTP headers" } }, false);
      }
      this.doubt(true); // a proxy may have passed the request on before it failed
      this.unanswered();
      const detail = `${this.node()} answered with status ${status}, but not as Writ`;
      return this.retry({ reason: "", detail }, mayPass(status));
    }
    if (body.rejected) {
      this.answered();
      throw this.describe(storedError(body));
    }
    this.doubt(body.executed === "unknown");
    const problem = problemOf(body), { tenant, expected_tenant: expected } = problem.metadata ?? {};
    if (this.expectsTenant && !this.inDoubt && status === 403 && tenant && expected) {
      this.cluster.noteTenant(this.token, encodeURIComponent(tenant));
      const { index } = this;
      await this.retry(problem, true);
      this.index = index; // while a change spreads, the next node may name the former tenant
      return;
    }
    return this.retry(problem, RETRIED.has(String(body.reason)), 1000 * Number(retryAfter) || 0);
  }

  /** Handles an attempt that got no complete response. */
  failed(error: unknown): Promise<void> {
    const cause = isObject(error) && isObject(error.cause) ? error.cause : error;
    const code = isObject(cause) ? String(cause.code) : "";
    this.unanswered();
    this.needsNewConnection = true;
    if (UNTRUSTED.test(code)) {
      this.untrusted.add(this.index);
    } else if (!NOT_CONNECTED.test(code) || code === "UND_ERR_CONNECT_TIMEOUT") {
      this.doubt(!NOT_CONNECTED.test(code));
      this.attemptMs = Math.min(2 * this.attemptMs, MAX_ATTEMPT_MS);
    }
    const detail = `no answer from ${this.node()}: ${(cause instanceof Error && cause.message) || code || String(cause)}`;
    return this.retry({ reason: "", detail }, this.untrusted.size < this.cluster.nodes.length);
  }

  /** Throws if the response belongs to another request. An error or a proxy's response may not say. */
  private checkSubject(response: Answer): void {
    const named = ["Writ-Entity", "Writ-Key"].map((name) => decodeURIComponent(response.header(name) ?? ""));
    if (named[0] && named.some((text, i) => text !== this.request.subject?.[i])) throw new Error("the response belongs to another request");
  }

  private noteTenant(response: Answer): void {
    this.answeredTenant = response.header("Writ-Tenant") ?? "";
    this.cluster.noteTenant(this.token, this.answeredTenant);
  }

  /** Records whether an attempt may have been executed. */
  protected doubt(mayBeExecuted: boolean): void {
    this.inDoubt ||= mayBeExecuted;
    if (this.inDoubt && this.request.key !== undefined && !this.headers["Writ-Tenant"]) this.pin.set(this.token, this.answeredTenant, this.knownTenant);
  }

  /** Makes later calls begin at another node. */
  private unanswered(): void {
    this.cluster.routes.failed(this.index);
    if (this.cluster.preferred === this.index) this.cluster.preferred = (this.index + 1) % this.cluster.nodes.length;
  }

  /** A command that may need only its outcome does not compete with a crowd of refused calls for tokens. */
  protected budget(): RetryBudget {
    return this.inDoubt && this.request.key !== undefined ? this.cluster.outcomeBudget : this.cluster.budget;
  }

  private answered(): void {
    this.budget().answered(this.needsToken);
    this.needsToken = false;
    this.failingSince = undefined;
  }

  /** Backs off until the retry budget allows another attempt. */
  protected async retry(problem: Problem, helps: boolean, waitMs = 0): Promise<void> {
    const now = performance.now();
    // An attempt that has timed out may have waited for a deferred reply, and its growing limit bounds the load.
    if (!helps || waitsForEntity(problem) || now - this.attemptBegan >= MIN_ATTEMPT_MS) {
      this.answered();
    } else {
      this.failingSince ??= now;
      this.needsToken ||= problem.reason === "OVERLOADED" || now - this.failingSince > FAILOVER_PERIOD_MS;
      if (problem.reason !== "OVERLOADED" && !this.options.signal?.aborted) this.cluster.routes.forget();
    }
    do {
      waitMs += Math.random() * this.pauseMs;
      if (!helps || this.cluster.virtualTime || performance.now() + waitMs + LAST_ATTEMPT_MS >= this.deadline) throw this.finalError(problem);
      this.pauseMs = Math.min(2 * this.pauseMs, MAX_PAUSE_MS);
      await sleep(waitMs, this.options.signal);
      waitMs = 0;
    } while (this.needsToken && !this.options.signal?.aborted && !this.budget().take());
    this.index = this.nextNode(problem);
  }

  private finalError(problem: Problem): WritError {
    if (this.request.key === undefined) return this.describe(new WritError(problem));
    // A later refusal says nothing about an attempt whose answer was lost.
    return this.describe(this.inDoubt ? new OutcomeUnknownError(problem) : new NotExecutedError(problem));
  }

  private describe(error: WritError): WritError {
    return Object.assign(error, { attempts: this.attempts, key: this.request.key, issuedAt: this.request.issuedAt });
  }

  protected node(): string {
    return this.cluster.nodes[this.index] ?? "";
  }
}

/** Converts a stored rejection. An unfinished deferred reply is stored as one, but may have taken effect. */
export function storedError(body: JsonObject): RejectedError | OutcomeUnknownError {
  if (body.executed !== "no") return new OutcomeUnknownError(problemOf(body));
  return new RejectedError(problemOf(body), body.replayed === true, Number(body.version ?? 0));
}

/** Reports whether a refusal is the entity's own answer, which is no sign of a failure or of overload. */
export function waitsForEntity({ reason, metadata }: Problem): boolean {
  return reason === "NOT_YET" || Boolean(metadata?.pending_until);
}

export function problemOf({ reason, detail, metadata }: JsonObject): Problem {
  const details = Object.entries(isObject(metadata) ? metadata : {}).map(([name, value]) => [name, String(value)] as const);
  return { reason: String(reason ?? ""), detail: String(detail ?? ""), metadata: Object.fromEntries(details) };
}

function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", wake);
  });
}
