/** Joins the traces of OpenTelemetry, if the app has registered it. */

type Carrier = Record<string, string | undefined>;

/** What all copies of @opentelemetry/api share. */
interface Registered {
  context?: { active(): object; with<T>(context: object, run: () => T): T };
  propagation?: { inject(context: object, carrier: Carrier, setter: typeof access): void; extract(context: object, carrier: Carrier, getter: typeof access): object };
}

const API = Symbol.for("opentelemetry.js.api.1");
const registered = () => (globalThis as { [API]?: Registered })[API] ?? {};

const access = {
  keys: (carrier: Carrier) => Object.keys(carrier),
  get: (carrier: Carrier, name: string) => carrier[name],
  set: (carrier: Carrier, name: string, value: string) => void (carrier[name] = value),
};

export function currentTraceparent(): string | undefined {
  const { context, propagation } = registered(), headers: Carrier = {};
  if (context) propagation?.inject(context.active(), headers, access);
  return headers.traceparent;
}

/** Runs a function with a trace as the current one. */
export function continueTrace<T>(traceparent: string, run: () => T): T {
  const { context, propagation } = registered();
  if (!traceparent || !context || !propagation) return run();
  return context.with(propagation.extract(context.active(), { traceparent }, access), run);
}
