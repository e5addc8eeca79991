/** Adapts the dispatchers that send the requests of fetch in Node.js. */
import { dial } from "./dial.js";
import { type Socket, tryLoad } from "./node.js";

interface Dispatcher {
  dispatch(options: object, handler: object): boolean;
  isMockActive?: boolean;
}

type Globals = Record<symbol, Dispatcher | undefined>;
type Connector = (to: { hostname: string; port: string; protocol: string }, done: (error: Error | null, socket?: Socket) => void) => void;
type AgentClass = new (options: { pipelining: 0; allowH2: false; connect?: Connector }) => Dispatcher;

// There is a global dispatcher for each version of the handler that fetch passes to it.
const VERSION_1 = Symbol.for("undici.globalDispatcher.1");
const VERSION_2 = Symbol.for("undici.globalDispatcher.2");

let realGlobals: Globals | undefined;

function globals(): Globals {
  new Headers(); // makes Node.js create the dispatcher
  realGlobals ??= (tryLoad("vm")?.runInThisContext("globalThis") ?? globalThis) as Globals; // Jest has another globalThis
  return realGlobals;
}

/** Returns the global dispatcher, if it can be found, with longer limits for the headers and for a silent body. */
export function patient(ms: number): Dispatcher | undefined {
  const older = globals()[VERSION_1], usual = globals()[VERSION_2] ?? older;
  return usual && {
    dispatch: (options, handler) => ("onRequestStart" in handler ? usual : older ?? usual).dispatch({ ...options, headersTimeout: ms, bodyTimeout: ms }, handler),
    isMockActive: usual.isMockActive === true, // fetch passes another form of the body to a MockAgent
  };
}

function symbolField(object: object, name: string): unknown {
  const key = Object.getOwnPropertySymbols(object).find(({ description }) => description === name);
  return key && Reflect.get(object, key);
}

/** Reports whether a dispatcher is an Agent without settings or interceptors, as Node.js creates it. */
function isDefault(dispatcher: Dispatcher): boolean {
  const { constructor } = dispatcher;
  if (constructor?.name !== "Agent" || dispatcher.dispatch !== (constructor.prototype as Dispatcher).dispatch) return false;
  const options = symbolField(dispatcher, "options"), factory = symbolField(dispatcher, "factory");
  if (!options || typeof factory !== "function" || factory.name !== "defaultFactory") return false;
  return Object.values(options).every((value) => value === undefined || value === Infinity);
}

/** Whether a request goes to a node, or to a sink function's receiver. */
type Target = "node" | "receiver";

const unpooled = { node: new WeakMap<Dispatcher, Dispatcher>(), receiver: new WeakMap<Dispatcher, Dispatcher>() };

const connect: Connector = ({ hostname, port, protocol }, done) => {
  const secure = protocol === "https:";
  dial(hostname, Number(port) || (secure ? 443 : 80), secure ? {} : undefined).then((socket) => done(null, socket), done);
};

/** Returns an Agent of the same class that keeps no connections. */
function unpooledLike(agent: Dispatcher, target: Target): Dispatcher {
  const made = unpooled[target].get(agent) ?? new (agent.constructor as AgentClass)({ pipelining: 0, allowH2: false, ...(target === "node" && { connect }) });
  unpooled[target].set(agent, made);
  return made;
}

/**
 * Calls start, whose fetch gets a connection of its own unless the program has chosen a dispatcher. The default one is
 * replaced until start returns, because the option "dispatcher" would override that of a Request, or of a wrapper of fetch.
 */
export function withOwnConnection<T>(start: () => T, target: Target = "receiver"): T {
  const all = globals(), replaced = new Map<symbol, Dispatcher>();
  for (const version of [VERSION_1, VERSION_2]) {
    const usual = all[version];
    if (usual && isDefault(usual) && Reflect.set(all, version, unpooledLike(usual, target))) replaced.set(version, usual);
  }
  try {
    return start();
  } finally {
    for (const [version, usual] of replaced) {
      if (all[version] === unpooledLike(usual, target)) all[version] = usual;
    }
  }
}
