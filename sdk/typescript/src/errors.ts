/** The fields of an error response. */
export interface Problem {
  reason: string;
  detail: string;
  metadata?: Record<string, string>;
}

// A program can hold two copies of the library, such as its own and that of a package. This key lets
// instanceof accept the other copy's errors.
const CLASSES = Symbol.for("writ.errorClasses");

/** A call has failed. A command always throws RejectedError, NotExecutedError or OutcomeUnknownError. */
export class WritError extends Error {
  static [Symbol.hasInstance](value: unknown): boolean {
    const own = Object.getOwnPropertyDescriptor(this.prototype, CLASSES)?.value as string[] | undefined;
    const its = (value as { [CLASSES]?: string[] } | undefined)?.[CLASSES];
    return own ? its?.includes(own[0] ?? "") === true : Function.prototype[Symbol.hasInstance].call(this, value);
  }

  name = "WritError";
  /** A stable name such as KEY_REUSED, or the handler's own. It is empty if no node answered. */
  readonly reason: string;
  /** An explanation for people. */
  readonly detail: string;
  /** Details for programs, such as the name of a limit. */
  readonly metadata: Record<string, string>;
  attempts = 0;
  /** The command's idempotency key. Pass it to a retry, together with issuedAt. */
  declare key?: string;
  declare issuedAt?: Date;

  constructor({ reason, detail, metadata }: Problem, prefix = "") {
    super(prefix + (reason ? `${reason}: ${detail}` : detail));
    this.reason = reason;
    this.detail = detail;
    this.metadata = metadata ?? {};
  }
}

/** The handler rejected the command. Every retry with the same key gets this answer. */
export class RejectedError extends WritError {
  name = "RejectedError";

  constructor(problem: Problem, readonly replayed: boolean, readonly version: number) {
    super(problem);
  }
}

/** No attempt of this call executed the command. An earlier call with the same key may have. */
export class NotExecutedError extends WritError {
  name = "NotExecutedError";
}

/**
 * The command may have taken effect, or may still do so. Never send it with a new key.
 *
 * A retry with the same key and issuedAt is safe. It fails in the same way if the reason is EXPIRED,
 * REPLY_TIMEOUT or REPLY_ABANDONED; read the entity to find out what happened then. With the reason
 * UNREADABLE_REPLY, the command was executed, but its reply does not fit the declared message.
 */
export class OutcomeUnknownError extends WritError {
  name = "OutcomeUnknownError";

  constructor(problem: Problem) {
    super(problem, "the command may have taken effect: ");
  }
}

/** Some commands of callMany have failed. The others were executed. Its reason is that of the first failure. */
export class BatchError extends WritError {
  name = "BatchError";
  /** The reply or the error of each command, in the order of the input. */
  declare readonly results: unknown[];
  /** The errors by their places in the input. Each is what call would have thrown, with its key and issuedAt. */
  declare readonly errors: Map<number, WritError>;

  constructor(problem: Problem, results: unknown[], errors: Map<number, WritError>) {
    super(problem);
    Object.defineProperties(this, { results: { value: results }, errors: { value: errors } }); // a log must not print them all
  }
}

for (const [name, { prototype }] of Object.entries({ WritError, RejectedError, NotExecutedError, OutcomeUnknownError, BatchError })) {
  Object.defineProperty(prototype, CLASSES, { value: [name, "WritError"] });
}
