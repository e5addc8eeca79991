/** What a client needs of HTTP, and its implementation with fetch. That with node:http is in tls.ts. */
import { withDispatcher } from "./dispatchers.js";

export interface Outgoing {
  method: "GET" | "POST";
  path: string;
  headers: Record<string, string>;
  body?: string | Uint8Array | undefined;
  /** "new" takes no idle connection. Neither does "background", which also lets the process end, as far as the runtime can. */
  connection: "any" | "new" | "background";
}

/** A response whose headers have arrived. Read its body with only one of text and next. */
export interface Answer {
  readonly status: number;
  header(name: string): string | undefined;
  text(): Promise<string>;
  /** Returns the next part of the body, or undefined at its end. */
  next(): Promise<Uint8Array | undefined>;
}

/** Sends a request to the node at a URL. */
export type Transport = (node: string, request: Outgoing, attempt: Attempt) => Promise<Answer>;

/** One HTTP request. It is aborted when its timer runs out, or when the caller's signal fires. */
export class Attempt {
  /** Stops the request. The transport sets it, because an AbortSignal for each request would be costly. */
  cancel: (() => void) | undefined;
  readonly abort = () => this.cancel?.();

  constructor(private readonly caller?: AbortSignal) {
    caller?.addEventListener("abort", this.abort);
  }

  /** Awaits one step of the request, and aborts the request if that takes longer than ms. */
  async within<T>(ms: number, step: Promise<T>): Promise<T> {
    const timer = setTimeout(this.abort, ms);
    try {
      return await step;
    } finally {
      clearTimeout(timer);
    }
  }

  end(): void {
    this.caller?.removeEventListener("abort", this.abort);
    this.abort();
  }
}

/** Returns a transport that calls the given fetch, or else the global one of the moment. */
export function viaFetch(own: typeof fetch | undefined): Transport {
  return async (node, { method, path, headers, body, connection }, attempt) => {
    const controller = new AbortController();
    attempt.cancel = () => controller.abort();
    const start = () => (own ?? fetch)(node + path, { method, body: body as NonNullable<RequestInit["body"]>, signal: controller.signal, redirect: "manual", headers });
    const response = await (connection === "any" ? start() : withDispatcher(start, "node"));
    let reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
    return {
      status: response.status,
      header: (name) => response.headers.get(name) ?? undefined,
      text: () => response.text(),
      next: async () => (await (reader ??= response.body?.getReader())?.read())?.value,
    };
  };
}

/** Reports whether a proxy's status stands for a temporary problem. */
export const mayPass = (status: number) => status >= 500 || status === 408 || status === 429;
