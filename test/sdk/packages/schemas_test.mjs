// The schemas of zod and valibot check commands, sagas and queries.
import { deepEqual, equal, throws } from "node:assert/strict";
import * as v from "valibot";
import { App, World, int, nested, str } from "writ";
import { z } from "zod";

function shop(schema) {
  const app = new App("shop.v1"), Line = app.message("Line", { cents: int(1) });
  const fields = { lines: nested(1, Line).repeated(), note: str(2).optional() };
  const Order = app.message("Order", fields), orders = app.kind("order", Order);
  const put = orders.command(Order, Order, (_, s, cmd) => Object.assign(s, cmd), { schema });
  const echo = orders.query(app.message("Echo", fields), Order, (_, s, query) => query, { schema });
  const later = orders.command(app.message("Later", fields), Order, (c, s, cmd) => {
    c.setTimer("put", Order, cmd, { afterMs: 1 });
    return s;
  });
  return { app, orders, put, echo, later, world: new World(app) };
}

const good = { lines: [{ cents: 5 }], note: undefined }, bad = { lines: [{ cents: 5 }, { cents: -500 }], note: undefined };
const clamp = (n) => Math.min(n, 3);
for (const schema of [
  z.object({ lines: z.array(z.object({ cents: z.number().positive().transform(clamp) })), note: z.string().default("x") }),
  v.strictObject({ lines: v.array(v.object({ cents: v.pipe(v.number(), v.minValue(1), v.transform(clamp)) })), note: v.exactOptional(v.string(), "x") }),
]) {
  const { app, world, orders, put, echo, later } = shop(schema);
  equal(app.manifest(), shop().app.manifest());
  deepEqual(world.call(put, "a", good), { lines: [{ cents: 3 }], note: "x" });
  throws(() => world.call(put, "a", bad), /INVALID.*lines\.1\.cents/);
  throws(() => world.ask(echo, "a", bad), /INVALID.*lines\.1\.cents/);
  world.call(later, "a", bad); // nobody could correct a timer's command
  world.advance(1000);
  deepEqual(world.get(orders, "a"), bad);

  const saga = orders.saga(app.message("Place", { lines: int(1) }), put.reply, { schema });
  saga.start(() => saga.finish({}));
  throws(() => new World(app).call(saga, "a", {}), /INVALID.*lines/);
}

throws(() => shop({ parse() {} }), /not a Standard Schema/);
throws(() => shop(v.objectAsync({})), /asynchronous/);
const { world, put } = shop(z.object({}).refine(async () => true));
throws(() => world.call(put, "a", good), /asynchronous/);
