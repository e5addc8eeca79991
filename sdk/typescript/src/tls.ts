/** Gives each new connection the current content of a program's certificate files. */
import { dial, suspect } from "./dial.js";
import { type Agent, type Modules, type Socket, type TlsOptions, load } from "./node.js";

/** The paths of PEM files. Each new connection uses their current content, or the last good one while a file is missing or damaged. */
export interface TlsFiles {
  /** The authorities that verify the nodes. Default: those of Node.js. */
  ca?: string | undefined;
  /** The program's own certificate, if it needs one. */
  cert?: string | undefined;
  /** The key of that certificate. */
  key?: string | undefined;
}

// A client closes a connection that has been idle for this long.
const IDLE_MS = 4000;

/** Returns a function that gives the options for a new connection. The result is the same object until a file changes. */
export function followFiles({ ca, cert, key = cert }: TlsFiles): () => TlsOptions {
  if (key && !cert) throw new TypeError("a key needs its certificate: give cert too");
  const fs = load("fs"), tls = load("tls"), crypto = load("crypto");
  const version = () => [ca, cert, key].map((path) => path && versionOf(fs, path)).join();
  const read = (path?: string) => (path ? fs.readFileSync(path, "utf8") : undefined);
  const parse = () => {
    const contents = { ca: read(ca), cert: read(cert), key: read(key) };
    if (ca && !holdsCertificates(crypto, contents.ca)) throw new TypeError(`${ca} is empty or damaged: give a file of PEM certificates`);
    if (cert && !(contents.cert && contents.key)) throw new TypeError(`${cert} or its key is empty`);
    return { ...contents, secureContext: tls.createSecureContext(contents) };
  };
  let seen = version(), options = parse();
  return () => {
    const current = version();
    try {
      if (current !== seen) options = parse();
    } catch (error) {
      console.warn(`writ: keeping the former certificates: ${String(error)}`);
    }
    seen = current;
    return options;
  };
}

function versionOf(fs: Modules["fs"], path: string): string {
  try {
    const { ino, size, mtimeMs, ctimeMs } = fs.statSync(path);
    return [ino, size, mtimeMs, ctimeMs].join();
  } catch {
    return "";
  }
}

/** Checks a file of authorities, in which Node.js would silently skip what it cannot parse. */
function holdsCertificates({ X509Certificate }: Modules["crypto"], pem = ""): boolean {
  const blocks = pem.match(/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]*(-----END [^-]*-----)?/g) ?? [];
  try {
    return blocks.map((block) => new X509Certificate(block)).length > 0;
  } catch {
    return false;
  }
}

/**
 * Returns as much of fetch as a client needs, for one scheme. It uses no proxy, and follows the files, whereas the fetch
 * of Node.js reads its authorities only when the process starts.
 */
export function fetchWith(files: TlsFiles, scheme: "http" | "https" = "https"): typeof fetch {
  let current: (() => TlsOptions) | undefined, agent: Agent | undefined;
  return async (url, { method, headers, body, signal } = {}) => {
    const http = load(scheme);
    try {
      current ??= followFiles(files);
    } catch (error) {
      throw failure(Object.assign(new Error(String(error)), { code: "CERT_FILE_UNREADABLE" }));
    }
    const pool = (agent ??= newAgent(http, scheme === "https"));
    const request = http.request(String(url), { method, headers: headers as Record<string, string>, signal, agent: pool, ...current() });
    return new Promise((resolve, reject) => {
      let answered = false, peer: [string | undefined, number | undefined] | undefined;
      request.on("socket", (socket) => (peer = [socket.remoteAddress, socket.remotePort]));
      // A request that is waiting for its connection reports nothing until that is open.
      const abort = () => reject(failure(Object.assign(new Error("no connection in time"), { code: "UND_ERR_CONNECT_TIMEOUT" })));
      signal?.addEventListener("abort", () => peer ?? abort());
      request.on("error", (error) => {
        if (peer && !answered) {
          suspect(...peer);
          closeIdle(pool);
        }
        reject(failure(error));
      });
      request.on("response", (response) => {
        answered = true;
        const chunks = response[Symbol.asyncIterator]();
        const stream = new ReadableStream<Uint8Array>({
          pull: (controller) => chunks.next().then((chunk) => (chunk.done ? controller.close() : controller.enqueue(chunk.value))),
          cancel: () => request.destroy(),
        });
        try {
          resolve(new Response(stream, { status: response.statusCode, headers: response.headers }));
        } catch (error) { // a status that allows no body, which no node sends
          request.destroy();
          reject(error);
        }
      });
      request.end(body ?? undefined);
    });
  };
}

function newAgent(http: Modules["http"], secure: boolean): Agent {
  const agent = new http.Agent({ keepAlive: true, timeout: IDLE_MS });
  agent.createConnection = (options, done) => {
    const tls = secure ? { ...options, path: undefined, signal: undefined, timeout: undefined } : undefined;
    dial(options.host, Number(options.port), tls).then((socket) => done(null, socket), done);
  };
  return agent;
}

/** Closes the idle connections, which may have met the same fate as one that has failed. */
function closeIdle(agent: Agent): void {
  for (const socket of Object.values(agent.freeSockets).flatMap((idle): Socket[] => idle ?? [])) socket.destroy();
}

const failure = (cause: Error) => Object.assign(new TypeError("fetch failed"), { cause });
