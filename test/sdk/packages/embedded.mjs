// A worker and its client in one process, with OpenTelemetry. It places an order for each line of the input.
import { equal } from "node:assert/strict";
import { env, stdin } from "node:process";
import { createInterface } from "node:readline";
import { trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { App, Client, str } from "writ";

new NodeTracerProvider().register();

const app = new App("embedded.v1"), Seen = app.message("Seen", { trace_id: str(1) });
const orders = app.kind("order", Seen), place = orders.saga(Seen, Seen);
const vendor = orders.sink("vendor", Seen, Seen, { worker: { key_window: "24h" } });
const done = place.step("done", Seen, (c, s, reply) => place.finish(Object.assign(s, reply)));
place.start((c) => vendor.call(c.id, {}, { harmless: true }).next(done));
vendor.function(() => ({ trace_id: trace.getActiveSpan()?.spanContext().traceId }));

const own = env.OWN_CERT && { cert: env.OWN_CERT, key: env.OWN_KEY };
const worker = await app.start({ tls: own });
if (!env.WRIT_PRINT_MANIFEST) {
  const client = new Client({ nodes: [env.WRIT_URL], tls: { ca: env.WRIT_CA, ...own } });
  for await (const id of createInterface({ input: stdin })) {
    await trace.getTracer("shop").startActiveSpan("checkout", async (span) => {
      equal((await client.call(place, id, {})).trace_id, span.spanContext().traceId);
    });
    for await (const { entities } of client.watch(orders, { id, existing: true })) if (entities.length > 0) break;
    console.log("placed");
  }
}
await worker.stop();
