/** Sends many commands in few requests, and retries those that need it. */
import type { RetryBudget } from "./budget.js";
import { Call, LAST_ATTEMPT_MS, MIN_PAUSE_MS, RETRIED, problemOf, storedError, waitsForEntity } from "./call.js";
import type { Cluster } from "./cluster.js";
import { BatchError, NotExecutedError, OutcomeUnknownError, type Problem, WritError } from "./errors.js";
import { type Json, type JsonObject, parseObject } from "./json.js";
import type { Answer, Attempt } from "./transport.js";
import type { CallOptions } from "./types.js";

// The most commands of one call. All are held in memory, so an endless iterator must end in an error.
const MAX_ITEMS = 1_000_000;
// The most commands and characters of one request. A node that refuses a request unread, as for an expired token, may
// reset the connection if more than 256 KiB are left.
const MAX_COMMANDS = 1000;
const MAX_LENGTH = 200_000;

const JSON_LINES = "application/x-ndjson";
// This is part of what 0.13.0 answers to a path that it does not know.
const NO_ROUTE = "GET /v1/openapi.json lists";
const WAITING: Problem = { reason: "NOT_EXECUTED", detail: "the command's turn has not come within the timeout" };

/** A command whose names have been checked. Its body is protobuf, or else JSON. */
export interface Encoded {
  kind: string;
  id: string;
  name: string;
  key: string;
  body: string | Uint8Array;
  issuedAt: Date | undefined;
  ifVersion: number | undefined;
}

/** A command, and what its attempts have shown. */
class Command {
  readonly kind: string;
  readonly id: string;
  readonly key: string;
  issuedAt: Date | undefined;
  /** Its line of the request. Until its batch begins, that lacks its end, which may have to give the time. */
  line: string;
  attempts = 0;
  inDoubt = false;
  /** Why its latest attempt was refused, if that had a line of its own. */
  problem: Problem | undefined;
  due = 0;
  result: unknown;

  constructor({ kind, id, name, key, body, issuedAt, ifVersion }: Encoded) {
    this.kind = kind;
    this.id = id;
    this.key = key;
    this.issuedAt = issuedAt;
    const fields = typeof body !== "string" ? `,"value":"${body.toBase64()}"},"encoding":"protobuf"` : body === "{}" ? "}" : `,${body.slice(1)}`;
    // As a text, a version that is NaN is refused, and does not become null.
    const head = JSON.stringify({ kind, id, key, issued_at: issuedAt?.toISOString(), if_version: ifVersion?.toString() });
    this.line = `${head.slice(0, -1)},"command":{"@type":${JSON.stringify(name)}${fields}`;
  }

  fail(error: WritError): void {
    this.result = Object.assign(error, { attempts: this.attempts, key: this.key, issuedAt: this.issuedAt });
  }

  giveUp(problem: Problem): void {
    // A later refusal says nothing about an attempt whose answer was lost.
    this.fail(this.inDoubt ? new OutcomeUnknownError(problem) : new NotExecutedError(problem));
  }
}

/** Implements Client.callMany. It encodes all commands first, so that bad input throws before any is sent. */
export async function sendMany<I, R>(
  cluster: Cluster, items: Iterable<I>, encode: (item: I) => Encoded, convert: (reply: Json | undefined) => R, options: CallOptions,
): Promise<R[]> {
  const commands = itemsOf(items).map((item, i) => {
    try {
      return new Command(encode(item));
    } catch (error) {
      if (error instanceof Error) error.message += ` (this is item ${i} of callMany; no command has been sent)`;
      throw error;
    }
  });
  for (let start = 0; start < commands.length; ) {
    const part = fitting(commands.slice(start, start + MAX_COMMANDS), MAX_LENGTH);
    start += part.length;
    // Each leader gets a batch. Those must run at the same time, because one command may wait for another.
    const batches = Array.from(Map.groupBy(part, ({ kind, id }) => cluster.routes.leader(kind, id)).values(), (each) => new Batch(cluster, each, convert, options));
    const breakdowns = await Promise.all(batches.map((batch) => batch.finish())), [breakdown] = breakdowns;
    if (!breakdown || breakdowns.includes(undefined)) continue;
    const { reason, metadata } = breakdown, detail = `the command was not sent, because the commands before it have failed: ${breakdown.detail}`;
    for (const command of commands.slice(start)) command.giveUp({ reason, detail, metadata });
    break;
  }
  return repliesOf(commands.map(({ result }) => result as R | WritError));
}

/** Reads the whole input of callMany. */
export function itemsOf<I>(items: Iterable<I>): I[] {
  const all: I[] = [];
  for (const item of items) {
    if (all.push(item) > MAX_ITEMS) throw new RangeError("callMany takes at most 1,000,000 commands, and has sent none: divide a longer or endless input");
  }
  return all;
}

/** Returns the results of callMany if all are replies, and otherwise throws BatchError. */
export function repliesOf<R>(results: (R | WritError)[]): R[] {
  const errors = new Map(results.flatMap((result, i) => (result instanceof WritError ? [[i, result] as const] : [])));
  for (const [i, { reason, detail, metadata }] of errors) {
    const unknown = [...errors.values()].filter((error) => error instanceof OutcomeUnknownError).length;
    const summary = `${errors.size} of ${results.length} commands have failed; the first is item ${i}: ${detail}`;
    throw new BatchError({ reason, detail: unknown > 0 ? `${summary}; ${unknown} may have taken effect` : summary, metadata }, results, errors);
  }
  return results as R[];
}

/** Returns the first commands that fit into a number of characters, and at least one. */
function fitting(commands: Command[], room: number): Command[] {
  const end = commands.findIndex(({ line }) => (room -= line.length) < 0);
  return end < 0 ? commands : commands.slice(0, Math.max(1, end));
}

/**
 * The attempts of commands that share their requests. Call handles what concerns a whole request: the node, the token, the
 * tenant and the pauses. The doubt, the retry delay and the token of the retry budget are each command's own.
 */
class Batch extends Call {
  private readonly pending: Set<Command>;
  private outcomes = 0;
  /** Shrinks if a node or a proxy refuses a request as too large. */
  private room = 2 * MAX_LENGTH;
  /** The nodes that lack the route. */
  private readonly tooOld = new Set<number>();
  /** The commands of the current attempt by their lines, until those are answered. */
  private readonly sent = new Map<number, Command>();
  /** Whether each of them has taken a token, and from which budget. */
  private paid = false;
  private payer: RetryBudget;
  private hasLines = false;

  constructor(cluster: Cluster, commands: Command[], private readonly convert: (reply: Json | undefined) => unknown, options: CallOptions) {
    const { kind, id } = commands[0] as Command;
    super(cluster, { method: "POST", path: "/v1/:batch", headers: { "Content-Type": JSON_LINES }, key: "batch", entity: [kind, id] }, options);
    const now = cluster.virtualTime?.() ?? new Date(), withTime = `,"issued_at":"${now.toISOString()}"}\n`;
    for (const command of commands) {
      command.line += command.issuedAt ? "}\n" : withTime;
      command.issuedAt ??= now;
    }
    this.pending = new Set(commands);
    this.payer = cluster.budget;
  }

  /** Gives each command its result. It returns the final error, if that has come before any command's outcome. */
  async finish(): Promise<WritError | undefined> {
    try {
      await this.run("executed");
    } catch (error) {
      if (!(error instanceof WritError)) throw error;
      for (const command of this.pending) command.giveUp(command.problem ?? error);
      if (this.pending.size > 0 && this.outcomes === 0) return error;
    }
    return undefined;
  }

  begin(): Attempt {
    const attempt = super.begin(), now = Math.max(performance.now(), this.firstDue());
    this.sent.clear();
    this.hasLines = false;
    this.paid = this.needsToken;
    this.payer = this.budget();
    for (const command of fitting([...this.pending].filter(({ due }) => due <= now), this.room)) {
      if (this.sent.size > 0 && this.paid && !this.payer.take()) break; // Call has taken the first token
      command.attempts++;
      command.problem = undefined;
      this.sent.set(this.sent.size + 1, command);
    }
    this.request.body = Array.from(this.sent.values(), ({ line }) => line).join("");
    return attempt;
  }

  /** Takes each line as it arrives, so that it counts even if the rest is lost. */
  protected async read(response: Answer, attempt: Attempt): Promise<string> {
    if (response.status !== 200 || !response.header("Content-Type")?.startsWith(JSON_LINES)) return super.read(response, attempt);
    this.hasLines = true;
    const decoder = new TextDecoder();
    for (let unread = ""; ; ) {
      const value = await attempt.within(this.limit(), response.next());
      if (!value) return "";
      this.cluster.routes.endWait(this.index); // the node is not silent
      const [first, ...rest] = decoder.decode(value, { stream: true }).split("\n");
      unread += first;
      for (const next of rest) {
        this.take(parseObject(unread) ?? {});
        unread = next;
      }
    }
  }

  private take(body: JsonObject): void {
    const { line, executed, rejected, reason } = body, command = this.sent.get(Number(line));
    // A node cannot repeat the names of a line that it has refused as malformed.
    if (!command || (body.id ?? command.id) !== command.id || (body.key ?? command.key) !== command.key) {
      throw new Error("a line of the response belongs to no command of the request");
    }
    if (executed !== "yes" && !((executed === "no" || executed === "unknown") && reason)) throw new Error("a line of the response has no outcome");
    this.sent.delete(Number(line));
    if (executed === "yes" || rejected) this.recordOutcome(command, body);
    else if (this.isRetried(command, body)) return;
    this.pending.delete(command);
    this.payer.answered(this.paid);
    this.pauseMs = MIN_PAUSE_MS;
    this.failingSince = undefined;
    this.needsToken = false;
  }

  private recordOutcome(command: Command, body: JsonObject): void {
    this.outcomes++;
    if (body.rejected) return command.fail(storedError(body));
    try {
      command.result = this.decode(() => this.convert(body.reply));
    } catch (error) {
      command.fail(error as WritError);
    }
  }

  /** Schedules a refused command's next attempt, or fails the command if that cannot help. */
  private isRetried(command: Command, refusal: JsonObject): boolean {
    const problem = problemOf(refusal);
    // If the token has ended or moved within the request, the next request is refused as a whole, or has a new one.
    const lostToken = problem.reason === "UNAUTHENTICATED" || problem.metadata?.expected_tenant !== undefined;
    command.inDoubt ||= refusal.executed === "unknown" && !lostToken;
    command.problem = problem;
    command.due = performance.now() + (1000 * Number(refusal.retry_after) || 0);
    if (!(RETRIED.has(problem.reason) || lostToken) || command.due + LAST_ATTEMPT_MS >= this.deadline) {
      command.giveUp(problem);
      return false;
    }
    if (waitsForEntity(problem)) this.payer.answered(this.paid);
    return true;
  }

  protected isComplete(): boolean {
    return this.pending.size === 0;
  }

  refused(status: number, body?: JsonObject, retryAfter?: string): Promise<void> {
    if (this.hasLines && this.sent.size > 0) return this.failed(new Error("the response lacks the lines of some commands"));
    if (this.hasLines) {
      this.doubt(false); // this keeps the tenant of the commands that are in doubt
      return this.nextRound();
    }
    if (status === 413) return this.shrink(body?.reason ? problemOf(body) : { reason: "TOO_LARGE", detail: "the command exceeds a proxy's limit on requests" });
    if (status === 404 && String(body?.detail).includes(NO_ROUTE)) {
      const detail = `${this.node()} takes no batches: upgrade all nodes to 0.14.0 or later`;
      return this.retry({ reason: "NOT_EXECUTED", detail }, this.tooOld.add(this.index).size < this.cluster.nodes.length);
    }
    return super.refused(status, body, retryAfter);
  }

  failed(error: unknown): Promise<void> {
    return this.pending.size > 0 ? super.failed(error) : this.retry(WAITING, false);
  }

  /** Halves the requests after one was too large. A command that is too large by itself fails. */
  private shrink(problem: Problem): Promise<void> {
    const [first, second] = this.sent.values();
    if (second) {
      this.room = (this.request.body?.length ?? 0) / 2;
    } else if (first) {
      first.giveUp(problem);
      this.pending.delete(first);
    }
    this.pauseMs = MIN_PAUSE_MS;
    return this.nextRound();
  }

  /** Waits until the first command is due. The worst refusal decides whether retries need tokens. */
  private nextRound(): Promise<void> {
    const problems = Array.from(this.pending, ({ problem }) => problem ?? WAITING);
    const worst = problems.find(({ reason }) => reason === "OVERLOADED") ?? problems.find((problem) => !waitsForEntity(problem)) ?? problems[0];
    this.attemptBegan = performance.now();
    this.needsToken = this.renewed = false;
    return this.retry(worst ?? WAITING, worst !== undefined, Math.max(0, this.firstDue() - this.attemptBegan));
  }

  private firstDue(): number {
    return Math.min(...Array.from(this.pending, ({ due }) => due));
  }

  protected doubt(mayBeExecuted: boolean): void {
    for (const command of this.sent.values()) command.inDoubt ||= mayBeExecuted;
    this.inDoubt = false;
    super.doubt([...this.pending].some(({ inDoubt }) => inDoubt));
  }
}
