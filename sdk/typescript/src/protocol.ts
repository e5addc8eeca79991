/** The tasks and results of the worker protocol. Here payloads are bytes; worker.ts converts them to and from spans. */

export interface Packed { type: string; data?: Uint8Array }
export interface Address { kind: string; id: string }
export interface Entry { table?: string; key?: Uint8Array; value?: Packed | undefined }
export interface Page { table: string; from?: Uint8Array; to?: Uint8Array; entries?: Entry[] }
export interface Waiting { name: string; command: Packed }
export interface Emission { to: Address; message: Packed; key?: string | undefined; deadline?: number; new_chain?: true }

/** Why a request was refused, or why a saga was undone. */
export interface Rejection {
  /** The gRPC status code. */
  code: number;
  /** The reason that a handler or a sink function gave, or one of Writ's own, such as SAGA_DEADLINE. */
  reason: string;
  /** An explanation for people. */
  message: string;
  /** Details for programs. */
  details: Record<string, string>;
}

/** The sender of a command: a client's token, a source or a timer. At most one field is set. */
export interface Caller { client?: string; source?: string; timer?: string }

export interface RawAnswer {
  reply?: Packed;
  declined?: string;
  settled?: boolean;
  expired?: boolean;
  id?: string;
  status?: number;
  headers?: Record<string, string>;
  body?: Uint8Array;
}

export interface Step {
  handler: string;
  message: Packed;
  caller?: Caller;
  source?: Address;
  due?: number;
  undo?: boolean;
  traceparent?: string;
  pending?: Waiting[];
  all_pending?: Waiting[];
  answer?: RawAnswer & { rejection?: Partial<Rejection>; unknown?: boolean };
  requester?: Address;
  saga?: { step: string; inputs?: Packed[]; refusal?: Partial<Rejection>; results?: RawResult[] };
  sagas?: { saga: string; label: string; running: boolean }[];
}

export interface RawResult {
  reply?: Packed;
  refusal?: Partial<Rejection>;
  body?: Uint8Array;
}

export interface Task {
  tenant?: string;
  kind: string;
  id: string;
  time?: number;
  exists?: boolean;
  state?: Uint8Array | undefined;
  pages?: Page[];
  steps: Step[];
  saga_trees?: boolean;
}

export interface RawCall {
  number: number;
  sink: string;
  id: string;
  tenant: string;
  source: Address;
  message: Packed;
  key: string;
  in_doubt?: boolean;
  attempt?: number;
  deadline?: number;
  timeout: number;
  traceparent?: string;
  ticket?: string;
  stamp?: string;
  key_window?: number;
  /** The worker adds this. */
  unwanted?: AbortSignal;
}

export interface Timer {
  at?: number | undefined;
  anchor?: number | undefined;
  after?: number | undefined;
  every?: number | undefined;
  command?: Packed | undefined;
  event?: Packed | undefined;
  to?: Address | undefined;
  cron?: string | undefined;
  months?: number | undefined;
  zone?: string | undefined;
  catch_up?: string | undefined;
}

export interface RawRequest {
  to: Address;
  message: Packed;
  key?: string | undefined;
  timeout?: number | undefined;
  undo?: RawRequest | undefined;
  undo_step?: string | undefined;
  harmless?: boolean | undefined;
  irreversible?: boolean | undefined;
  own_undos?: boolean | undefined;
  undo_anyway?: boolean | undefined;
  give_up?: boolean | undefined;
  query?: boolean | undefined;
}

export interface RawNext {
  action: "request" | "sleep" | "wait" | "finish";
  requests?: RawRequest[] | undefined;
  duration?: number | undefined;
  then?: string | undefined;
  otherwise?: string | undefined;
  reply?: Uint8Array | undefined;
  deadline?: number | undefined;
  label?: string | undefined;
}

export interface Result {
  reject?: Rejection;
  invalid?: { field: string; problem: string }[];
  not_yet?: { pause: number; reason: string; message: string; unreachable?: boolean; full?: boolean };
  ignore?: boolean;
  error?: string;
  stack?: string;
  unencodable?: boolean;
  too_large?: Record<string, number>;
  need?: { table: string; from: Uint8Array; keys?: Uint8Array[]; reverse?: true; to?: Uint8Array | undefined } | { pending: true } | { saga: { saga: string; label: string } };
  state?: Uint8Array | undefined;
  reply?: Uint8Array | undefined;
  reply_size?: number;
  delete?: boolean;
  events?: Emission[];
  timers?: { name: string; set?: Timer; move_to?: number }[];
  entries?: Entry[];
  journal?: { journal: string; event?: Packed }[];
  reply_later?: number;
  completions?: { name: string; reply?: Uint8Array; reject?: Rejection }[];
  next?: RawNext;
  undo?: RawRequest | undefined;
  signals?: { saga: string; label: string; step?: string; message?: Packed }[];
  logs?: { level: string; message: string; attrs: Record<string, string> }[];
}

/** What runs a task. */
export interface Host {
  /** A worker passes this, and gets the handlers' exceptions in its log too. */
  beginStep?: (() => void) | undefined;
  /** Runs a step, and throws if it has to interrupt it. */
  limit?: ((step: () => Result) => Result) | undefined;
  /** Gets a promise for each result that is not final until then. Without it, a handler that creates a promise fails. */
  checks?: Promise<void>[] | undefined;
}

export const EMPTY: Uint8Array = new Uint8Array();

export function succeeded(r: Result): boolean {
  return !(r.reject || r.invalid || r.not_yet || r.ignore || r.error || r.need);
}

/** Converts a time, or a duration in milliseconds. */
export function micros(value: Date | number): number {
  const result = Math.round(Number(value) * 1000);
  if (!(Math.abs(result) < 2 ** 63)) throw new RangeError(`${String(value)} is not a valid time or duration`);
  return result;
}

export function compare(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length && i < b.length; i++) {
    if (a[i] !== b[i]) return (a[i] ?? 0) - (b[i] ?? 0);
  }
  return a.length - b.length;
}
