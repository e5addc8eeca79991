/** Opens connections to nodes. It races the addresses of a name, and lets a slow attempt continue while the next one runs. */
import { type Modules, type Socket, load } from "./node.js";

/** The limit of a lookup or a handshake. It outlasts two name servers that are down. */
const CONNECT_TIMEOUT_MS = 15_000;
// How long one address is tried before the next joins the race, as in RFC 8305.
const ADDRESS_DELAY_MS = 250;
// How long a TLS server may be silent before the next address joins the race.
const HANDSHAKE_DELAY_MS = 2000;
// How long a lookup may take before the previous answer is used, so that a failover need not wait for a name server.
const FRESH_WAIT_MS = 100;
// How long an address that has not answered is tried last.
const SUSPECT_MS = 30_000;
const MAX_REMEMBERED = 4096;

type Address = { address: string; family: number };
interface Lookup {
  known?: Address[] | undefined;
  running?: Promise<Address[]> | undefined;
}

const lookups = new Map<string, Lookup>();
/** Holds the time from which each address with its port is suspect. */
const suspects = new Map<string, number>();

function remember<T>(all: Map<string, T>, key: string, value: T): T {
  if (all.size >= MAX_REMEMBERED) all.clear();
  all.set(key, value);
  return value;
}

function resolveNode(dns: Modules["dns"], host: string): Promise<Address[]> {
  const lookup = lookups.get(host) ?? remember<Lookup>(lookups, host, {});
  if (lookup.running) return lookup.known ? Promise.resolve(lookup.known) : lookup.running;
  const running = (lookup.running = new Promise<Address[]>((resolve, reject) => {
    dns.lookup(host, { all: true }, (error, found) => {
      if (!error || error.code === "ENOTFOUND") lookup.known = found;
      if (lookup.known) resolve(lookup.known);
      else reject(error);
    });
  }).finally(() => (lookup.running = undefined)));
  const { known } = lookup;
  if (!known) return running;
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, FRESH_WAIT_MS, known);
    running.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/** Makes new connections try an address last. */
export function suspect(address: string | undefined, port: number | undefined): void {
  remember(suspects, `${address} ${port}`, performance.now());
}

/** Alternates between the families, and puts the suspects last. */
function inOrder(found: Address[], port: number): string[] {
  const preferred = found.filter(({ family }) => family === found[0]?.family), other = found.filter((a) => !preferred.includes(a));
  const mixed = found.flatMap((_, i) => [preferred[i]?.address ?? [], other[i]?.address ?? []].flat());
  const since = (address: string) => {
    const at = suspects.get(`${address} ${port}`);
    return at !== undefined && performance.now() - at < SUSPECT_MS ? at : 0;
  };
  return mixed.sort((a, b) => since(a) - since(b));
}

/** Sets a timer that does not keep the process alive. */
export function inBackground(ms: number, fire: () => void): ReturnType<typeof setTimeout> {
  const timer = setTimeout(fire, ms);
  (timer as unknown as { unref?(): void }).unref?.();
  return timer;
}

/** Makes an attempt, and another after each interval while it is still wanted. The first that ends decides. */
export function hedge(intervalMs: number, wanted: () => boolean, attempt: () => Promise<Socket>): Promise<Socket> {
  return new Promise((resolve, reject) => {
    let ended = false;
    const end = () => {
      ended = true;
      clearInterval(timer);
    };
    const fail = (error: unknown) => {
      end();
      reject(error);
    };
    const start = () => void attempt().then((socket) => {
      if (ended) socket.destroy();
      end();
      resolve(socket);
    }, fail);
    const timer = setInterval(() => (wanted() ? start() : fail(new Error("the node does not answer"))), intervalMs);
    start();
  });
}

/** Connects to a node, with TLS if its options are given. A failure proves that nothing was sent. */
export async function dial(host: string, port: number, secure?: object): Promise<Socket> {
  const net = load("net"), dns = load("dns"), tls = secure && load("tls");
  host = host.replace(/^\[|\]$/g, "");
  const waiting = net.isIP(host) ? [host] : inOrder(await resolveNode(dns, host), port);
  return new Promise((resolve, reject) => {
    const running = new Set<Socket>();
    let next: ReturnType<typeof setTimeout> | undefined, ended = false;
    const end = (error?: Error, winner?: Socket) => {
      ended = true;
      clearTimeout(next);
      clearTimeout(limit);
      for (const socket of running) if (socket !== winner) socket.destroy();
      if (winner) resolve(winner);
      else reject(error);
    };
    const limit = inBackground(CONNECT_TIMEOUT_MS, () => end(Object.assign(new Error("timed out"), { code: "UND_ERR_CONNECT_TIMEOUT" })));
    const start = () => {
      const address = waiting.shift();
      if (address === undefined) return;
      const startNextIn = (ms: number) => {
        clearTimeout(next);
        next = inBackground(ms, () => {
          suspect(address, port);
          start();
        });
      };
      const target = { host: address, port };
      const socket = tls ? tls.connect({ ...(!net.isIP(host) && { servername: host }), ...secure, ...target }) : net.connect(target);
      running.add(socket);
      socket.unref(); // an attempt that its caller has left must not keep the process alive
      startNextIn(ADDRESS_DELAY_MS);
      if (tls) socket.on("connect", () => startNextIn(HANDSHAKE_DELAY_MS));
      socket.on(tls ? "secureConnect" : "connect", () => {
        socket.ref();
        socket.setNoDelay(true);
        end(undefined, socket);
      });
      socket.on("error", (error) => {
        running.delete(socket);
        if (ended) return;
        if (waiting.length > 0) start();
        else if (running.size === 0) end(error);
      });
    };
    start();
  });
}
