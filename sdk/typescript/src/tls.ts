/** Sends a client's requests with node:http, and gives each new connection the current content of a program's certificate files. */
import { dial, suspect } from "./dial.js";
import { type Agent, type Modules, type Response, type TlsOptions, load } from "./node.js";
import type { Answer, Attempt, Outgoing, Transport } from "./transport.js";
import { concat } from "./values.js";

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

const NO_FILES: TlsOptions = {};
/** Clients without files share their connections, as with fetch, so that a program can create one for each request. */
const commonPools = new Map<string, Pool>();
const MAX_POOLS = 1024;

/**
 * Returns a transport that takes far less CPU time than fetch. It uses no proxy, and follows the files, whereas the fetch
 * of Node.js reads its authorities only when the process starts.
 */
export function viaHttp(files: TlsFiles | undefined): Transport {
  const pools = files ? new Map<string, Pool>() : commonPools;
  let current = files ? undefined : () => NO_FILES;
  return (node, request, attempt) => {
    try {
      current ??= followFiles(files ?? {});
    } catch (error) {
      return Promise.reject(failure(String(error), "CERT_FILE_UNREADABLE"));
    }
    const tls = current();
    let pool = pools.get(node);
    if (pool?.tls !== tls) {
      if (pools.size >= MAX_POOLS) pools.clear();
      pools.set(node, (pool = new Pool(node, tls))); // the connections of former pools expire
    }
    return pool.send(request, attempt);
  };
}

/** The connections to one node, with one content of the certificate files. */
class Pool {
  private readonly http: Modules["http"];
  private readonly host: string;
  private readonly port: number;
  private readonly prefix: string;
  private readonly shared: Agent;
  private readonly unshared: Agent;

  constructor(node: string, readonly tls: TlsOptions) {
    const { protocol, hostname, port, pathname } = new URL(node), secure = protocol === "https:";
    this.http = load(secure ? "https" : "http");
    this.host = hostname.replace(/^\[|\]$/g, "");
    this.port = Number(port) || (secure ? 443 : 80);
    this.prefix = pathname === "/" ? "" : pathname;
    this.shared = new this.http.Agent({ keepAlive: true, timeout: IDLE_MS, maxFreeSockets: Infinity });
    this.unshared = new this.http.Agent({ keepAlive: false });
    this.shared.createConnection = this.unshared.createConnection = (_, done) => {
      dial(this.host, this.port, secure ? tls : undefined).then((socket) => done(null, socket), done);
    };
  }

  send({ method, path, headers, body, connection }: Outgoing, attempt: Attempt): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const agent = connection === "any" ? this.shared : this.unshared, { host, port } = this;
      // Some firewalls refuse a request without a User-Agent. Another runtime may connect without the agent, and so needs the certificates here.
      const request = this.http.request({ agent, host, port, method, path: this.prefix + path, headers: { ...headers, "User-Agent": "node" }, ...this.tls });
      let state: "connecting" | "sent" | "answered" | "ended" = "connecting", peer: string | undefined;
      attempt.cancel = () => {
        if (state === "connecting") reject(failure("no connection in time", "UND_ERR_CONNECT_TIMEOUT"));
        if (state === "sent") {
          suspect(peer, port);
          reject(new Error("the attempt has timed out, or was aborted"));
        }
        state = "ended";
        request.destroy();
      };
      request.on("socket", (socket) => {
        state = "sent";
        peer = socket.remoteAddress;
        if (connection === "background") socket.unref();
      });
      request.on("error", (error) => {
        if (state === "sent" && connection === "any") {
          suspect(peer, port);
          this.closeIdle();
        }
        reject(error);
      });
      request.on("response", (response) => {
        state = "answered";
        response.on("end", () => (attempt.cancel = undefined));
        resolve(new HttpAnswer(response));
      });
      request.end(body);
    });
  }

  /** Closes the idle connections, which may have met the same fate as one that has failed. */
  private closeIdle(): void {
    for (const socket of Object.values(this.shared.freeSockets).flat()) socket?.destroy();
  }
}

const decoder = new TextDecoder();

class HttpAnswer implements Answer {
  readonly status: number;
  private pieces: AsyncIterator<Uint8Array, undefined> | undefined;

  constructor(private readonly response: Response) {
    this.status = response.statusCode;
  }

  header(name: string): string | undefined {
    return this.response.headers[name.toLowerCase()];
  }

  text(): Promise<string> {
    const { response } = this, pieces: Uint8Array[] = [];
    return new Promise((resolve, reject) => {
      const closed = () => response.readableEnded || reject(new Error("the connection was closed before the response had ended"));
      if (response.destroyed) closed();
      response.on("data", (piece) => pieces.push(piece));
      response.on("end", () => resolve(decoder.decode(concat(pieces))));
      response.on("close", closed);
    });
  }

  async next(): Promise<Uint8Array | undefined> {
    return (await (this.pieces ??= this.response[Symbol.asyncIterator]()).next()).value;
  }
}

const failure = (message: string, code: string) => Object.assign(new Error(message), { code });
