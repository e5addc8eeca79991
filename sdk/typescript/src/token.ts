/** Supplies the bearer token of a client or a worker, which can be replaced while the program runs. */
import { type Modules, load } from "./node.js";
import type { TokenOptions } from "./types.js";

const MAX_BYTES = 16 << 10;
// A token is used for this long before it is loaded again.
const INTERVAL_MS = 1000;
// A function delays calls for at most this long. They then use the last good token, so that an identity provider's
// outage does not stop them.
const PATIENCE_MS = 100;

/** Holds the last good token, and loads it again when it is used. */
export class TokenSource {
  value = "";
  private readonly get: (() => unknown) | undefined; // undefined if the token is fixed
  private readonly origin: string;
  private readonly isFile: boolean;
  private problem = "";
  private loadedAt = -Infinity;
  private beganAt = 0;
  private loading: Promise<void> | undefined;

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

  private wait(ms: number, signal?: AbortSignal): Promise<void> {
    const { loading } = this;
    if (!loading || ms <= 0 || signal?.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.min(ms, 2 ** 31 - 1)); // a longer timer would fire at once
      signal?.addEventListener("abort", wake);
      void loading.then(wake);
    });
  }

  /** Starts a load, unless one is in progress. */
  private begin(): Promise<void> {
    if (this.loading) return this.loading;
    this.beganAt = performance.now();
    this.loading = this.load().finally(() => {
      this.loadedAt = performance.now();
      this.loading = undefined;
    });
    return this.loading;
  }

  private async load(): Promise<void> {
    try {
      this.value = clean(this.origin, await this.get?.());
      this.problem = "";
    } catch (error) {
      const problem = (error instanceof Error && error.message) || String(error);
      if (!this.problem && (this.value || !this.isFile)) console.warn(`writ: the token cannot be loaded; the last good one, if any, stays in use: ${problem}`);
      this.problem = problem;
    }
  }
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
function fileReader(name: string): () => Promise<string> {
  let path: string | undefined, piped: string | undefined, first = true;
  return async () => {
    if (piped !== undefined) return piped;
    const [fs, paths] = await Promise.all([load("fs"), load("path")]);
    path ??= paths.resolve(name);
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
