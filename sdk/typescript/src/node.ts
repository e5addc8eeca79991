/** The parts of Node.js that the library uses. They are declared here so that the library needs no @types/node. */
import { orUndefined } from "./values.js";

interface Emitter<Events> {
  on<N extends keyof Events>(name: N, listener: Events[N]): void;
}

export interface Socket extends Emitter<{
  data: (chunk: Uint8Array) => void;
  error: (error: Error) => void;
  close: () => void;
  timeout: () => void;
  connect: () => void;
  secureConnect: () => void;
}> {
  readonly remoteAddress?: string;
  readonly remotePort?: number;
  ref(): void;
  unref(): void;
  readonly bytesRead: number;
  write(data: Uint8Array, flushed?: () => void): void;
  cork(): void;
  uncork(): void;
  setNoDelay(on: boolean): void;
  setTimeout(ms: number): void;
  destroy(error?: Error): void;
}

export interface Response extends Emitter<{ data: (chunk: Uint8Array) => void; end: () => void; close: () => void }>, AsyncIterable<Uint8Array, undefined> {
  readonly destroyed: boolean;
  readonly readableEnded: boolean;
  statusCode: number;
  headers: Record<string, string>;
}

interface Request extends Emitter<{
  upgrade: (response: Response, socket: Socket, head: Uint8Array) => void;
  response: (response: Response) => void;
  error: (error: Error) => void;
  timeout: () => void;
  socket: (socket: Socket) => void;
}> {
  end(body?: string | Uint8Array): void;
  destroy(error?: Error): void;
}

export interface TlsOptions {
  ca?: string | undefined;
  cert?: string | undefined;
  key?: string | undefined;
  secureContext?: object | undefined;
}

export interface Agent {
  readonly freeSockets: Record<string, Socket[] | undefined>;
  createConnection(options: object, done: (error: Error | null, socket?: Socket) => void): void;
}

interface RequestOptions extends TlsOptions {
  method?: string;
  host?: string;
  port?: number;
  path?: string;
  headers: Record<string, string>;
  agent?: Agent;
  createConnection?: () => Socket;
  defaultPort?: number;
}

interface Http {
  Agent: new (options: { keepAlive: boolean; timeout?: number; maxFreeSockets?: number }) => Agent;
  request(options: RequestOptions): Request;
  request(url: string, options: RequestOptions): Request;
  createServer(listener: (request: unknown, response: { writeHead(status: number): { end(): void } }) => void): Server;
}

export interface Server extends Emitter<{ error: (error: Error) => void }> {
  listen(port: number, host: string | undefined, listening: () => void): void;
  close(): void;
  closeAllConnections(): void;
}

type IdentityCheck = (host: string, certificate: object) => Error | undefined;

export interface Child extends Emitter<{ error: (error: Error) => void; close: (status: number | null) => void }> {
  stdin: Socket & { end(): void };
  stdout: Socket;
  stderr: Socket;
  kill(): void;
  ref(): void;
  unref(): void;
}

export interface PromiseHooks {
  promiseHooks: { onInit(created: (promise: Promise<unknown>, parent?: Promise<unknown>) => void): () => void };
}

export interface AsyncStore<T> {
  run<R>(value: T, body: () => R): R;
  getStore(): T | undefined;
}

interface Buffer extends Uint8Array {
  write(text: string, at: number): number;
  writeUInt32BE(value: number, at: number): void;
}

export interface Modules {
  async_hooks: { AsyncLocalStorage: new <T>() => AsyncStore<T> };
  buffer: { Buffer: { byteLength(text: string): number; allocUnsafe(size: number): Buffer } };
  timers: { setImmediate(run: () => void): void };
  http: Http;
  https: Http;
  net: { isIP(host: string): number; connect(options: object): Socket };
  dns: { lookup(host: string, options: { all: true }, done: (error: { code?: string } | null, found?: { address: string; family: number }[]) => void): void };
  tls: { connect(options: object): Socket; checkServerIdentity: IdentityCheck; createSecureContext(options: TlsOptions): object };
  child_process: { spawn(command: string, args: string[]): Child };
  crypto: { createHash(name: string): { update(text: string): { digest(encoding: "hex"): string } }; X509Certificate: new (pem: string) => object };
  fs: {
    existsSync(path: string): boolean;
    readFileSync(path: string, encoding: "utf8"): string;
    writeFileSync(path: string, text: string): void;
    statSync(path: string): { ino: number; size: number; mtimeMs: number; ctimeMs: number; isFile(): boolean };
    openSync(path: string, flags: "r"): number;
    readSync(file: number, into: Uint8Array, offset: number, length: number, position: null): number;
    closeSync(file: number): void;
  };
  path: { resolve(...paths: string[]): string };
  os: { hostname(): string };
  inspector: { url(): string | undefined };
  v8: PromiseHooks;
  vm: {
    runInThisContext(code: string): unknown;
    runInContext(code: string, context: object, options: { timeout: number; displayErrors: boolean }): unknown;
    createContext<C>(globals: C): C;
  };
  worker_threads: { Worker: new (code: string, options: { eval: true; workerData: Int32Array; execArgv: string[] }) => { unref(): void; terminate(): Promise<number> } };
}

interface Process {
  pid: number;
  platform: string;
  env: Record<string, string | undefined>;
  on(signal: string, listener: () => void): void;
  off(signal: string, listener: () => void): void;
  uptime(): number;
  listenerCount(signal: string): number;
  kill(pid: number, signal: string): void;
  getBuiltinModule<N extends keyof Modules>(name: N): Modules[N];
}

/** It is undefined in a browser. */
export const process = (globalThis as unknown as { process: Process }).process;

if (!("fromBase64" in Uint8Array)) throw new Error("writ needs Node.js 26 or later, or a current browser, Bun or Deno: upgrade the runtime");

/** Loads a module when it is needed, so that a browser can still import the client. */
export function load<N extends keyof Modules>(name: N): Modules[N] {
  return process.getBuiltinModule(name);
}

/** Is like load, but returns undefined in a runtime that lacks the module. */
export const tryLoad = <N extends keyof Modules>(name: N) => orUndefined(() => load(name));

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
