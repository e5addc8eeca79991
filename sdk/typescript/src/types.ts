import type { OutcomeUnknownError, RejectedError } from "./errors.js";
import type { TlsFiles } from "./tls.js";

/**
 * The bearer token of a client or a worker. While they are in use, they call the function or read the file every second,
 * and a client also when a node refuses its token. They keep the last good token if that fails.
 */
export interface TokenOptions {
  /** The token, or a function that returns the current one. It should cache its token, replace it before it expires, and have a timeout. */
  token?: string | (() => string | Promise<string>) | undefined;
  /** The path of a file that holds the token, in place of token. */
  tokenFile?: string | undefined;
  /** Allows the token to be sent beyond loopback without verified TLS, for example in a service mesh that adds TLS. */
  insecure?: boolean | undefined;
}

/** How a client reaches the cluster. */
export interface ClientOptions extends TokenOptions {
  /** The URLs of the nodes' HTTP APIs, such as http://127.0.0.1:7401. Default: those in the environment variable WRIT_URL, separated by commas. */
  nodes?: readonly string[] | undefined;
  /** Acts for this tenant instead of the token's own. */
  tenant?: string | undefined;
  /** How long a call is retried. Default: 60,000. */
  timeoutMs?: number | undefined;
  /** Certificate files, for example of a private authority. The client then never uses fetch. */
  tls?: TlsFiles | undefined;
  /** Sends the client's requests. The client then does not look for the leaders. */
  fetch?: typeof fetch | undefined;
  /** Returns the caller's current W3C trace context, which the handlers then see. Default: that of OpenTelemetry, if it is registered. */
  traceparent?: (() => string | undefined) | undefined;
}

/** The options of every call. */
export interface CallOptions {
  /** How long this call is retried. The default is the client's timeout. */
  timeoutMs?: number | undefined;
  /** Ends the call. A command that was already sent then throws OutcomeUnknownError. */
  signal?: AbortSignal | undefined;
}

/** The options of Client.outcome and Client.cancel. */
export interface KeyOptions extends CallOptions {
  /** The time of the command's first attempt. */
  issuedAt?: Date | undefined;
}

/** The options for sending a command. */
export interface SubmitOptions extends KeyOptions {
  /**
   * The idempotency key. A missing one is generated, which protects only the retries of this call. To
   * survive a crash of your program, store a key and issuedAt first, and pass both to every call.
   */
  key?: string | undefined;
  /** Executes the command only if the entity has this version. */
  ifVersion?: number | undefined;
}

/** One command of Client.callMany, with the arguments of call. */
export interface BatchItem<F> extends Pick<SubmitOptions, "key" | "issuedAt" | "ifVersion"> {
  id: string;
  fields: F;
}

/** The options of a read or a query. */
export interface ReadOptions extends CallOptions {
  /** Waits until the entity has this version. */
  minVersion?: number | undefined;
  /** Lets any replica answer, so that the result may be out of date. */
  stale?: boolean | undefined;
}

/** Where to start reading a journal. The default is the oldest entry that is left. */
export interface JournalOptions extends CallOptions {
  /** Continues after the entry or page that returned it. It is valid on any node. */
  cursor?: string | undefined;
  /** The number of the first entry, unless there is a cursor. Use 1 to get an error if the start has been removed. */
  fromSequence?: number | undefined;
  /** The most entries per request, up to 10,000. */
  pageSize?: number | undefined;
}

/** An entry of a journal. Store cursor to continue after it. */
export interface JournalEntry<E> {
  event: E;
  sequence: number;
  time: Date;
  /** The entity's version after the message that appended the entry. */
  version: number;
  cursor: string;
}

/** Consecutive entries of a journal. Store cursor to continue after them, even if there are none. */
export interface JournalPage<E> {
  entries: JournalEntry<E>[];
  cursor: string;
  /** The sequence number of the oldest entry that the journal holds. */
  first: number;
  /** The sequence number of the newest entry. */
  last: number;
  /** Whether the journal had entries after this page. */
  more: boolean;
}

/** Selects entities of a kind, by the prefix of their id or by an index. */
export interface Selection extends CallOptions {
  prefix?: string | undefined;
  index?: string | undefined;
  value?: string | undefined;
  /** The lowest index value, inclusive. */
  from?: string | undefined;
  /** The highest index value, exclusive. */
  to?: string | undefined;
  deleted?: boolean | undefined;
  stale?: boolean | undefined;
}

/** The options of Client.list. */
export interface ListOptions extends Selection {
  /** Includes the entities' states. Default: true. */
  states?: boolean | undefined;
  pageSize?: number | undefined;
}

/** The options of Client.watch. */
export interface WatchOptions extends CallOptions {
  /** Watches only this entity. */
  id?: string | undefined;
  /** Continues after the batch that had this cursor. */
  cursor?: string | undefined;
  /** Without a cursor: starts with all existing entities. */
  existing?: boolean | undefined;
}

/** An executed command. */
export interface Outcome<T> {
  reply: T;
  /** True if an earlier attempt with the same key executed it. */
  replayed: boolean;
  /** True for a replay whose fields could not be compared with the first attempt's, because the command's schema has changed. */
  notCompared: boolean;
  version: number;
  acceptedAt?: Date;
  key: string;
  attempts: number;
}

/** What is known about an idempotency key. */
export interface KeyOutcome<T> {
  /** EXECUTED, REJECTED, CANCELLED, IN_FLIGHT or NEVER_SEEN. */
  state: string;
  executed: "yes" | "no" | "unknown";
  outcome?: Outcome<T>;
  /** The error that a retry of the command would throw, if the outcome is a stored one. */
  error?: RejectedError | OutcomeUnknownError;
}

/** An entity's state, or its answer to a query. */
export interface Reply<T> {
  value: T;
  /** 0 if the entity has never received a command or an event. A rejection raises it too. */
  version: number;
  /**
   * Whether the entity has a state. It has none if it is new or deleted, or if all its messages were rejected. Reading
   * this throws WritError if a node of 0.13.0 has served the read.
   */
  readonly exists: boolean;
}

/** An entity in a list or a change stream. */
export interface Entity<T> {
  id: string;
  version: number;
  state?: T;
  deleted: boolean;
  indexValue?: string;
}

/** A batch of a change stream. Store cursor to continue after it. */
export interface Changes<T> {
  entities: Entity<T>[];
  cursor: string;
  caughtUp: boolean;
}
