/** Supplies the bearer token of a client or a worker, which can be replaced while the program runs. */
import { type Modules, load } from "./node.js";
import type { TokenOptions } from "./types.js";

const MAX_BYTES = 16 << 10;
// A token is used for this long before it is loaded again.
const INTERVAL_MS = 1000;
// A function delays calls for at most this long. They then use the last good token, so that an identity provider's
// outage does not stop them.
const PATIENCE_MS = 100;
// A call of the function counts as hung after this long, and the function is called again.
const HUNG_AFTER_MS = 30_000;
// While this many calls hang, there is no further one.
const MAX_HUNG = 16;

/** Holds the last good token, and loads it again when it is used. */
export class TokenSource {
  value = "";
  private readonly get: (() => unknown) | undefined; // undefined if the token is fixed
  private readonly origin: string;
  private readonly isFile: boolean;
  private problem = "";
  private loadedAt = -Infinity;
  private beganAt = 0;
  /** When the load began whose token is in use. */
  private settledAt = -Infinity;
  /** The latest load, until it ends or counts as hung. */
  private loading: Promise<void> | undefined;
  private hung = 0;

  constructor({ token, tokenFile }: TokenOptions) {
    if (token && tokenFile) throw new TypeError("give only one of token and tokenFile");
    this.isFile = Boolean(tokenFile);
    this.origin = tokenFile || "the result of the token function";
    if (tokenFile) {
      this.get = fileReader(tokenFile);
    } else if (typeof token === "function") {
      this.get = () => token();
    } else if (token) {
      this.value = token.trim();
      if (!PRINTABLE.test(this.value)) throw new TypeError("the token must not be empty, and must be printable ASCII");
    }
  }

  /** Says why no token has ever been loaded, or is empty. */
  get absence(): string {
    return this.get && !this.value ? `there is no token: ${this.problem || "the token function has not returned yet"}` : "";
  }

  /** Whether a call should await refresh. */
  get due(): boolean {
    return this.get !== undefined && (!this.value || performance.now() - this.loadedAt >= INTERVAL_MS);
  }

  /** Returns the token without waiting, and has it loaded again if that is due. */
  latest(): string {
    if (this.get && performance.now() - this.loadedAt >= INTERVAL_MS) void this.begin();
    return this.value;
  }

  /** Brings the token up to date for a call. It throws if a file has never held one, which is a mistake in the settings. */
  async refresh(limitMs: number, signal?: AbortSignal): Promise<void> {
    if (this.isFile && !this.value) await this.begin();
    if (this.isFile && !this.value) throw new TypeError(this.absence);
    this.latest();
    await this.wait(this.value ? Math.min(limitMs, this.beganAt + PATIENCE_MS - performance.now()) : limitMs, signal);
  }

  /** Reports whether another token has replaced one that a node has refused. */
  async renewed(refused: string, limitMs: number, signal?: AbortSignal): Promise<boolean> {
    if (this.get && this.value === refused) {
      void this.begin();
      await this.wait(limitMs, signal);
    }
    return this.value !== refused;
  }

  /** Waits for the current load, and for those that replace it if it hangs. */
  private async wait(ms: number, signal?: AbortSignal): Promise<void> {
    const end = performance.now() + ms;
    while (this.loading && performance.now() < end && !signal?.aborted) {
      const { loading } = this;
      await waitFor(loading, Math.min(end, this.beganAt + HUNG_AFTER_MS) - performance.now(), signal);
      if (this.loading !== loading) return;
      void this.begin();
    }
  }

  /** Starts a load, unless one is in progress and not hung. */
  private begin(): Promise<void> | undefined {
    if (this.loading && performance.now() - this.beganAt >= HUNG_AFTER_MS) this.giveUp(this.loading);
    if (this.loading || this.hung >= MAX_HUNG) return this.loading;
    this.beganAt = performance.now();
    const loading = this.load(this.beganAt).finally(() => {
      this.loadedAt = performance.now();
      if (this.loading === loading) this.loading = undefined;
    });
    this.loading = loading;
    return loading;
  }

  /** Stops waiting for a hung call. Its token is still used if it comes before a newer one. */
  private giveUp(call: Promise<void>): void {
    this.hung++;
    void call.finally(() => this.hung--);
    this.loading = undefined;
    this.problem = `the token function has not returned within ${HUNG_AFTER_MS / 1000} s`;
    const next = this.hung < MAX_HUNG ? "is called again: give it a timeout" : `is not called again until one of its ${MAX_HUNG} calls returns`;
    console.warn(`writ: ${this.problem}, and ${next}`);
  }

  private async load(began: number): Promise<void> {
    try {
      const token = clean(this.origin, await this.get?.());
      if (began < this.settledAt) return;
      this.settledAt = began;
      this.value = token;
      this.problem = "";
    } catch (error) {
      const problem = (error instanceof Error && error.message) || String(error);
      if (!this.problem && (this.value || !this.isFile)) console.warn(`writ: the token cannot be loaded; the last good one, if any, stays in use: ${problem}`);
      this.problem = problem;
    }
  }
}

/** Waits until a promise is fulfilled, the time has passed, or the signal fires. */
export function waitFor(promise: Promise<void>, ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);
    void promise.then(wake);
  });
}

export function authorization(token: string): Record<string, string> {
  return token ? { Authorization: `Bearer ${token}` } : {};
}

const PRINTABLE = /^[ -~]+$/;

/** Removes what editors and shells put around a token. Its errors never quote the text. */
function clean(origin: string, text: unknown): string {
  if (typeof text !== "string") throw new TypeError(`${origin} is not a string`);
  const token = text.trim();
  if (!token) throw new TypeError(`${origin} is empty`);
  if (token.length > MAX_BYTES) throw new TypeError(`${origin} has more than ${MAX_BYTES >> 10} KiB, which is the limit for a token`);
  if (!PRINTABLE.test(token)) throw new TypeError(`${origin} must hold only the token, as one line of printable ASCII (not UTF-16)`);
  return token;
}

/** Returns a function that reads a file. It reads a pipe only once, because opening it again would block. */
function fileReader(name: string): () => string {
  const fs = load("fs"), path = load("path").resolve(name);
  let piped: string | undefined, first = true;
  return () => {
    if (piped !== undefined) return piped;
    const regular = fs.statSync(path).isFile();
    if (!regular && !first) throw new TypeError(`${name} is no longer a regular file`);
    const text = readStart(fs, path);
    first = false;
    if (!regular) piped = text;
    return text;
  };
}

function readStart(fs: Modules["fs"], path: string): string {
  const file = fs.openSync(path, "r"), content = new Uint8Array(2 * MAX_BYTES);
  try {
    let size = 0;
    for (let read = 1; read > 0 && size < content.length; size += read) read = fs.readSync(file, content, size, content.length - size, null);
    return new TextDecoder().decode(content.subarray(0, size));
  } finally {
    fs.closeSync(file);
  }
}
