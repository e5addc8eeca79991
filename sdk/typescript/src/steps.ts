/** The steps of a saga, and what they return. These are only descriptions: the node runs the saga. */
import { type Context, address, pack, text } from "./context.js";
import { noteRequest } from "./mistakes.js";
import { type RawNext, type RawRequest, type Rejection, micros } from "./protocol.js";
import type { Given, Input, Message } from "./schema.js";

/** A handler of a saga, by the name under which running sagas refer to it. */
export interface NamedHandler<Role = string> {
  readonly saga: string;
  readonly name: string;
  readonly role: Role;
}

/** A step that gets the reply to one request, a signal, or Empty after a sleep. Declare it with Saga.step. */
export interface Step<M> extends NamedHandler<"STEP"> {
  /** Carries the type of the input. It does not exist at run time. */
  readonly input?: (message: M) => M;
  /**
   * Passes a message from an ordinary handler to this step, and so ends a wait. An early signal is kept. If the entity
   * runs no such saga, the command being handled is rejected with SAGA_NOT_RUNNING.
   */
  signal(c: Context, message: Given<M>, label?: string): void;
}

/** A step that gets the replies of gather. Declare it with Saga.join. */
export interface Join<M> extends NamedHandler<"JOIN"> {
  /** Carries the type of the input. It does not exist at run time. */
  readonly input?: (message: M) => void;
}

/** A step for Next.otherwise. Declare it with Saga.recovery. */
export type Recovery = NamedHandler<"RECOVERY">;

/** A handler that turns the reply to a request into the request that undoes it. Declare it with Saga.undo. */
export interface Undo<M> extends NamedHandler<"UNDO"> {
  /** Carries the type of the input. It does not exist at run time. */
  readonly input?: (message: M) => M;
}

/** The options of a saga's request. A step's request needs exactly one of undo, undoAnyway, ownUndos, harmless and irreversible. */
export interface RequestOptions<R> {
  /** What Writ sends if the request has taken effect and the saga is undone. */
  undo?: AnyRequest | Undo<R> | undefined;
  /**
   * An undo that Writ sends without waiting for the request's answer. The receiver must accept it whether or not it has
   * got the request, and must refuse the request if that arrives later.
   */
  undoAnyway?: AnyRequest | undefined;
  /** The request begins a saga, which is undone with its own undos even after it has finished. */
  ownUndos?: boolean | undefined;
  /** The request needs no undo, and a saga that stops does not wait for its answer. */
  harmless?: boolean | undefined;
  /** Once the request has taken effect, the saga only goes forward. It must be the only request of its step. */
  irreversible?: boolean | undefined;
  /** Replaces the idempotency key that Writ derives for a call to a sink. It belongs to one saga of the entity, so number the attempts. */
  key?: string | undefined;
  /** A request that has certainly had no effect after this time is refused with REQUEST_EXPIRED. */
  timeoutMs?: number | undefined;
  /** A harmless request whose outcome is unknown at its timeout is refused with REQUEST_UNANSWERED. */
  giveUp?: boolean | undefined;
}

/** The outcome of one of a step's requests. Saga.results returns it. */
export interface RequestResult<R> {
  /** It is undefined if the request was refused, or if it went to a sink whose reply cannot be read. */
  readonly reply?: R;
  /** It is undefined if the request has taken effect. */
  readonly refusal?: Rejection;
  /** The body of a receiver's refusal. No client gets it. */
  readonly body: Uint8Array;
}

/** Returns at least one microsecond for a given duration, because 0 means no limit. */
function duration(ms?: number): number {
  if (ms !== undefined && typeof ms !== "number") throw new TypeError("give a duration as a number of milliseconds");
  return ms === undefined ? 0 : Math.max(1, micros(ms));
}

function nameOf(handler: NamedHandler | undefined, role: string): string {
  if (handler?.role !== role) throw new TypeError(`${handler?.name ?? handler} does not fit here: declare it with saga.${role.toLowerCase()}()`);
  return handler.name;
}

/** What happens after a step of a saga. Request.next, gather, sleep, wait and Saga.finish make it. */
export class Next {
  /** Only the library uses this. */
  constructor(readonly raw: RawNext, readonly handlers: readonly NamedHandler[] = [], readonly stateReply?: object) {}

  /** Names the step that runs if a request is refused or a wait times out. Without one, the saga is undone. */
  otherwise(recovery: Recovery): Next {
    return new Next({ ...this.raw, otherwise: nameOf(recovery, "RECOVERY") }, [...this.handlers, recovery], this.stateReply);
  }

  /** Replaces the saga's deadline with one that is counted from now. */
  deadline(withinMs: number): Next {
    return new Next({ ...this.raw, deadline: duration(withinMs) }, this.handlers, this.stateReply);
  }

  /** Names the saga for signal and cancel, in an entity that runs several at once. Only the first step can. */
  label(label: string): Next {
    return new Next({ ...this.raw, label: text("the label", label) }, this.handlers, this.stateReply);
  }
}

/** A request whose reply is of the type R, or of any type. */
export interface AnyRequest<R = unknown> {
  /** Carries the type of the reply. It does not exist at run time. */
  readonly reply?: R;
  /** Only the library uses this. */
  readonly raw: RawRequest;
  /** Only the library uses this. */
  readonly handlers: readonly NamedHandler[];
}

/** A saga's request to an entity or a sink. The method call makes it, and it is sent only if a step returns it. */
export interface Request<R> extends AnyRequest<R> {
  /** Sends the request, and passes its reply to a step. */
  next(step: Step<R>): Next;
}

export function requestTo<C extends object, R>(to: string, id: string, type: Message<C>, fields: Given<C>, options: RequestOptions<R> = {}): Request<R> {
  const { undoAnyway, undo = undoAnyway, harmless, irreversible, key = "", timeoutMs } = options, handlers: NamedHandler[] = [];
  const raw: RawRequest = { to: address(to, id), message: pack(type, fields), key: text("the key", key), timeout: duration(timeoutMs), harmless, irreversible };
  if (options.ownUndos) raw.own_undos = true;
  if (options.giveUp) raw.give_up = true;
  if (undoAnyway) {
    if (options.undo || !undoAnyway.raw) throw new TypeError("undoAnyway takes the place of undo, and needs a request: it cannot read the reply");
    raw.undo_anyway = true;
  }
  if (typeof undo === "object" && undo && "call" in undo) throw new TypeError("undo needs a request, not a command or a sink: add .call(id, fields)");
  noteRequest(raw);
  if (undo && "raw" in undo) {
    if (!undo.raw.to) throw new TypeError("undo needs a request without next");
    raw.undo = undo.raw;
  } else if (undo) {
    raw.undo_step = nameOf(undo, "UNDO");
    handlers.push(undo);
  }
  return { raw, handlers, next: (step) => new Next({ action: "request", requests: [raw], then: nameOf(step, "STEP") }, [step, ...handlers]) };
}

/** A command that is known only by its kind and messages. Declare it with App.foreignCommand. */
export class ForeignCommand<C extends object, R extends object, K = never> {
  constructor(readonly kind: string, readonly message: Message<C, K>, readonly reply: Message<R>) {}

  /** Returns a request to the entity with the given id, for a saga's step or undo to return. */
  call(id: string, fields: Input<C, K>, options?: RequestOptions<R>): Request<R> {
    return requestTo(this.kind, id, this.message, fields, options);
  }
}

/** A query that a saga's step can ask. Kind.query and App.foreignQuery return it. */
export interface StepQuery<Q extends object, R extends object, K = never> {
  /**
   * Returns a request to the entity with the given id, for a saga's step to return. It is a linearizable read, and needs
   * no undo. It can overtake the events that were sent to that entity before.
   */
  call(id: string, fields: Input<Q, K>, options?: Pick<RequestOptions<R>, "timeoutMs" | "giveUp">): Request<R>;
}

export function stepQuery<Q extends object, R extends object, K>(kind: string, query: Message<Q, K>): StepQuery<Q, R, K> {
  return {
    call(id, fields, options) {
      const request = requestTo<Q, R>(kind, id, query, fields, options);
      request.raw.query = true;
      return request;
    },
  };
}

/** Sends up to 64 requests at once, and passes their replies to a step, in the same order. */
export function gather<Q extends AnyRequest>(requests: readonly Q[], next: Join<NonNullable<Q["reply"]>>): Next {
  if (!requests.every((r) => r?.raw?.to)) throw new TypeError("gather needs requests without next, as in reserve.call(id, fields, { undo })");
  return new Next({ action: "request", requests: requests.map((r) => r.raw), then: nameOf(next, "JOIN") }, [next, ...requests.flatMap((r) => r.handlers)]);
}

/** Runs a step of a saga after a pause. */
export function sleep(ms: number, next: Step<Record<never, never>>): Next {
  return new Next({ action: "sleep", duration: duration(ms), then: nameOf(next, "STEP") }, [next]);
}

/** Runs a step once a handler has called its method signal. At the timeout, it is refused with WAIT_TIMEOUT. */
export function wait<M>(step: Step<M>, options: { timeoutMs?: number | undefined } = {}): Next {
  return new Next({ action: "wait", duration: duration(options.timeoutMs), then: nameOf(step, "STEP") }, [step]);
}

export function recordNext(c: Context, returned: unknown): void {
  const { turn } = c, next = returned as Next | undefined;
  if (!next?.raw?.action) throw new TypeError("a step must return what happens next, such as request.next(step) or saga.finish(reply)");
  const foreign = next.handlers.find(({ saga }) => saga !== turn.step.message.type);
  if (foreign) throw new TypeError(`${foreign.name} belongs to another saga, ${foreign.saga}`);
  turn.result.next = next.raw;
}

export function recordUndo({ turn }: Context, returned: unknown): void {
  const request = returned as AnyRequest | undefined;
  if (request !== undefined && !request?.raw?.to) throw new TypeError("an undo must return a request without next, or undefined");
  turn.result.undo = request?.raw;
}
