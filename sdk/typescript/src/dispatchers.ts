/** Adapts the dispatchers that send the requests of fetch in Node.js. */
import { dial } from "./dial.js";
import { causesOf } from "./failure.js";
import { type Socket, process, tryLoad } from "./node.js";

export interface Dispatcher {
  dispatch(options: object, handler: Handler): boolean;
  isMockActive?: boolean;
}

type Globals = Record<symbol, Dispatcher | undefined>;
type Connector = (to: { hostname: string; port: string; protocol: string }, done: (error: Error | null, socket?: Socket) => void) => void;
type AgentClass = new (options: { pipelining: 0; allowH2: false; connect?: Connector; uri?: string }) => Dispatcher;

interface Handler {
  onRequestStart?(controller: { abort(reason: Error): void }, context: unknown): void;
  onResponseError?(controller: unknown, error: Error): void;
}

// There is a global dispatcher for each version of the handler that fetch passes to it.
const VERSION_1 = Symbol.for("undici.globalDispatcher.1");
const VERSION_2 = Symbol.for("undici.globalDispatcher.2");

let realGlobals: Globals | undefined;

function globalsAsTheyAre(): Globals {
  return (realGlobals ??= (tryLoad("vm")?.runInThisContext("globalThis") ?? globalThis) as Globals); // Jest has another globalThis
}

function globals(): Globals {
  if (!globalsAsTheyAre()[VERSION_2]) new Headers(); // makes Node.js create the dispatcher
  return globalsAsTheyAre();
}

/** Returns the global dispatcher, if it can be found, with longer limits for the headers and for a silent body. */
export function patient(ms: number): Dispatcher | undefined {
  const older = globals()[VERSION_1], usual = globals()[VERSION_2] ?? older;
  return usual && {
    dispatch: (options, handler) => ("onRequestStart" in handler ? usual : older ?? usual).dispatch({ ...options, headersTimeout: ms, bodyTimeout: ms }, handler),
    isMockActive: usual.isMockActive === true, // fetch passes another form of the body to a MockAgent
  };
}

const symbolOf = (object: object, name: string) => Object.getOwnPropertySymbols(object).find(({ description }) => description === name);

function symbolField(object: object, name: string): unknown {
  const key = symbolOf(object, name);
  return key && Reflect.get(object, key);
}

/** Returns the name of a dispatcher's class, or "" if it has interceptors. */
function classOf(dispatcher: Dispatcher): string {
  const { constructor } = dispatcher;
  return dispatcher.dispatch === (constructor?.prototype as Dispatcher | undefined)?.dispatch ? constructor.name : "";
}

/** Reports whether a dispatcher is an agent without settings or interceptors, as Node.js creates it. */
function isDefault(dispatcher: Dispatcher): boolean {
  const direct = classOf(dispatcher) === "EnvHttpProxyAgent" ? symbolField(dispatcher, "no proxy agent") as Dispatcher | undefined : dispatcher;
  if (!direct || classOf(direct) !== "Agent") return false;
  const options = symbolField(direct, "options"), factory = symbolField(direct, "factory");
  if (!options || typeof factory !== "function" || factory.name !== "defaultFactory") return false;
  return Object.values(options).every((value) => value === undefined || value === Infinity);
}

let checkedFetch: unknown, isBuiltIn = false;

/** Reports whether the global fetch is that of Node.js. A program may have replaced it before it has loaded this library, so only its source tells. */
export function hasFetchOfNode(): boolean {
  if (checkedFetch !== globalThis.fetch) {
    checkedFetch = globalThis.fetch;
    isBuiltIn = typeof checkedFetch === "function" && Function.prototype.toString.call(checkedFetch).includes("require('internal/deps/undici/undici')");
  }
  return isBuiltIn;
}

/** Reports whether the program has set a dispatcher or a proxy for the fetch of Node.js. */
export function hasOwnDispatcher(): boolean {
  const dispatcher = globalsAsTheyAre()[VERSION_2];
  return dispatcher !== undefined && !(classOf(dispatcher) === "Agent" && isDefault(dispatcher));
}

/** Reports whether the global fetch may hand a request to a proxy. Unlike browsers, these runtimes do that for loopback too. */
export function mayUseProxy(): boolean {
  const { Bun, Deno } = globalThis as { Bun?: object; Deno?: { permissions: { querySync(what: object): { state: string } } } };
  if (!Bun && !Deno) return globals()[VERSION_2]?.constructor?.name.endsWith("ProxyAgent") ?? false;
  const unreadable = (variable: string) => Deno && Deno.permissions.querySync({ name: "env", variable }).state !== "granted";
  return ["http_proxy", "https_proxy", "all_proxy"].flatMap((name) => [name, name.toUpperCase()]).some((name) => unreadable(name) || process.env[name]);
}

/** Whether a request goes to a node, or to a sink function's receiver. */
type Target = "node" | "receiver";

const unpooled = { node: new WeakMap<Dispatcher, Dispatcher>(), receiver: new WeakMap<Dispatcher, Dispatcher>() };

const connect: Connector = ({ hostname, port, protocol }, done) => {
  const secure = protocol === "https:";
  dial(hostname, Number(port) || (secure ? 443 : 80), secure ? {} : undefined).then((socket) => done(null, socket), done);
};

/** Returns a twin of a default agent that keeps no connections. */
function unpooledLike(agent: Dispatcher, target: Target): Dispatcher {
  const made = unpooled[target].get(agent) ?? (classOf(agent) === "EnvHttpProxyAgent" ? unpooledRoutes(agent, target) : unpooledAgent(agent, target));
  unpooled[target].set(agent, made);
  return made;
}

function unpooledAgent(agent: Dispatcher, target: Target): Dispatcher {
  const proxy = symbolField(agent, "proxy agent options") as { uri: string } | undefined;
  return new (agent.constructor as AgentClass)({ pipelining: 0, allowH2: false, ...(proxy ? { uri: proxy.uri } : target === "node" && { connect }) });
}

/** The agent for NODE_USE_ENV_PROXY still chooses each request's route, because its exceptions are private. */
function unpooledRoutes(agent: Dispatcher, target: Target): Dispatcher {
  const routes = ["no proxy agent", "http proxy agent", "https proxy agent"].flatMap((name) => symbolOf(agent, name) ?? []);
  const twins = new Map(routes.map((route) => [route, unpooledLike(Reflect.get(agent, route) as Dispatcher, target)]));
  // A request without a tunnel ignores the option pipelining. With reset, it closes its connection to the proxy.
  return { dispatch: (options, handler) => withReplaced(agent, twins, () => agent.dispatch({ ...options, reset: true }, handler)) };
}

/** Calls a function while some properties of an object are other dispatchers. */
function withReplaced<T>(object: object, dispatchers: ReadonlyMap<symbol, Dispatcher>, run: () => T): T {
  const usual = new Map([...dispatchers.keys()].map((key) => [key, Reflect.get(object, key) as unknown]));
  for (const [key, dispatcher] of dispatchers) Reflect.set(object, key, dispatcher);
  try {
    return run();
  } finally {
    for (const [key, dispatcher] of dispatchers) if (Reflect.get(object, key) === dispatcher) Reflect.set(object, key, usual.get(key));
  }
}

/** Observes whether a request is ever started on a connection. */
export class Observer {
  private state: "unseen" | "waiting" | "started" | "withdrawn" = "unseen";
  private failure: Error | undefined;

  /** Returns a dispatcher that sends through another. Only undici's own agents are known to report each start. */
  watch(chosen: Dispatcher, used = chosen): Dispatcher {
    if (!/^(Agent|ProxyAgent|EnvHttpProxyAgent)$/.test(classOf(chosen))) return used;
    return { dispatch: (options, handler) => used.dispatch(options, this.hook(handler)) };
  }

  /** Reports whether fetch has failed before its request was started, which then never happens. It returns undefined if it cannot tell. */
  isUnsent(error: unknown): boolean | undefined {
    if (this.state !== "waiting") return this.state === "started" ? false : undefined;
    this.state = "withdrawn";
    // A wrapper of fetch may have sent another request after this one had failed.
    return !this.failure || causesOf(error).includes(this.failure) || undefined;
  }

  private hook(handler: Handler): Handler {
    const { onRequestStart, onResponseError } = handler;
    if (!onRequestStart) return handler;
    if (this.state === "unseen") this.state = "waiting";
    handler.onRequestStart = (controller, context) => {
      if (this.state === "withdrawn") return controller.abort(new Error("the request was withdrawn"));
      this.state = "started";
      onRequestStart.call(handler, controller, context);
    };
    handler.onResponseError = (controller, error) => {
      this.failure = error;
      onResponseError?.call(handler, controller, error);
    };
    return handler;
  }
}

/**
 * Calls start, whose fetch gets a connection of its own for a target, unless the program has chosen a dispatcher. The global
 * one is replaced until start returns, because the option "dispatcher" would override that of a Request, or of a wrapper of fetch.
 */
export function withDispatcher<T>(start: () => T, ownConnection: Target | undefined, observer?: Observer): T {
  const usual = globals()[VERSION_2];
  if (!usual) return start();
  const used = ownConnection && isDefault(usual) ? unpooledLike(usual, ownConnection) : usual;
  return withReplaced(globals(), new Map([[VERSION_2, observer?.watch(usual, used) ?? used]]), start);
}
