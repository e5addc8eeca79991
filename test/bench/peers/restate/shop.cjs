// The order of examples/sagas on Restate. It has no index and no deadline, and stores its status once.
const { createServer } = require("node:http2");
const restate = require("@restatedev/restate-sdk");

const stocks = restate.object({
  name: "stock",
  handlers: {
    Stock: async (ctx, { count, price }) => ctx.set("stock", { count: Number(count), price: Number(price) }),
    Read: async (ctx) => ({ state: { count: String((await ctx.get("stock")).count) } }),
    /** Returns the total price. A negative quantity releases. */
    async Reserve(ctx, quantity) {
      const { count, price } = await ctx.get("stock");
      if (count < quantity) throw new restate.TerminalError("SOLD_OUT");
      ctx.set("stock", { count: count - quantity, price });
      return price * quantity;
    },
  },
});

/** Returns the id of a receipt, which is empty if the vendor has refused. */
function book(ctx, booking) {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": ctx.rand.uuidv4() };
  return ctx.run("book", async () => {
    const response = await fetch(process.env.VENDOR_URL, { method: "POST", headers, body: JSON.stringify(booking) });
    if (!response.ok && response.status !== 402) throw new Error(`the vendor answered ${response.status}`);
    return (await response.json()).id;
  });
}

const orders = restate.object({
  name: "order",
  handlers: {
    async Place(ctx, { sku, quantity, card, address }) {
      const item = ctx.objectClient(stocks, sku);
      const cents = await item.Reserve(quantity);
      const charge = await book(ctx, { cents, card });
      const shipped = charge && (await book(ctx, { address }));
      if (!shipped) {
        if (charge) await book(ctx, { charge });
        await item.Reserve(-quantity);
      }
      const status = shipped ? "shipped" : "REQUEST_DECLINED";
      ctx.set("status", status);
      return status;
    },
  },
});

createServer(restate.createEndpointHandler({ services: [stocks, orders] })).listen(Number(process.argv[2]), "127.0.0.1");
