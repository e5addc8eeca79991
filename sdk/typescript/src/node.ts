/** The parts of Node.js that a worker uses. They are declared here so that the library needs no @types/node. */

interface Emitter<Events> {
  on<N extends keyof Events>(name: N, listener: Events[N]): void;
}

export interface Socket extends Emitter<{ data: (chunk: Uint8Array) => void; error: (error: Error) => void; close: () => void }> {
  write(data: Uint8Array, flushed?: () => void): void;
  setNoDelay(on: boolean): void;
  setTimeout(ms: number, listener?: () => void): void;
  destroy(error?: Error): void;
}

interface Response extends Emitter<{ data: (chunk: Uint8Array) => void; close: () => void }> {
  statusCode: number;
}

interface Request extends Emitter<{
  upgrade: (response: Response, socket: Socket, head: Uint8Array) => void;
  response: (response: Response) => void;
  error: (error: Error) => void;
  timeout: () => void;
}> {
  end(): void;
  destroy(error?: Error): void;
}

interface Http {
  request(url: string, options: { headers: Record<string, string>; agent: false; timeout: number; ca?: string }): Request;
}

interface Modules {
  http: Http;
  https: Http;
  crypto: { createHash(name: string): { update(text: string): { digest(encoding: "hex"): string } } };
  fs: { readFileSync(path: string, encoding: "utf8"): string };
  os: { hostname(): string };
  inspector: { url(): string | undefined };
  process: { default: { pid: number; env: Record<string, string | undefined>; on(signal: string, listener: () => void): void } };
  worker_threads: { Worker: new (code: string, options: { eval: true; workerData: Int32Array; execArgv: string[] }) => { unref(): void } };
}

/** Loads a module when it is needed, so that a browser can still import the client. */
export function load<N extends keyof Modules>(name: N): Promise<Modules[N]> {
  return import(`node:${name}`) as Promise<Modules[N]>;
}
