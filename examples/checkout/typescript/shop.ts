/**
 * The shop of examples/checkout as a TypeScript worker, without the sinks for PostgreSQL, Kafka and mail. An order
 * charges a card, and then takes an item from the stock or gives the money back. PAYMENTS_URL names the payment
 * service. After the deploy, define the sink: echo '{"payments": {}}' | writ sinks set -f -
 */
import { App, Context, Infer, Reject, bool, choice, int, str } from "writ";

declare const process: { env: { PAYMENTS_URL: string } }; // so that the example needs no @types/node

const app = new App("shop.v1", { strict: true });
const Status = app.enum("Status", { NEW: 0, CHARGING: 1, RESERVING: 2, REFUNDING: 3, CONFIRMED: 4, DECLINED: 5, REFUNDED: 6, REFUND_REFUSED: 7 });
const Place = app.message("Place", { item: str(1), amount_minor: int(2), card: str(3) });
const Order = app.message("Order", { status: choice(1, Status), item: str(2), amount_minor: int(3) });
const Payment = app.message("Payment", { order: str(1), amount_minor: int(2), card: str(3), refund: bool(4) });
const Receipt = app.message("Receipt", { status: str(1) });
const Stock = app.message("Stock", { count: int(1) });
const Restock = app.message("Restock", { count: int(1, "uint32") });
const Reserve = app.message("Reserve", {});
const Reservation = app.message("Reservation", { granted: bool(1) });
type Order = Infer<typeof Order>;

const orders = app.kind("order", Order);
const stock = app.kind("stock", Stock);
const payments = orders.sink("payments", Payment, Receipt, { worker: { key_window: "24h" } });

payments.function(async ({ key, signal }, payment) => {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": key };
  const response = await fetch(process.env.PAYMENTS_URL, { method: "POST", headers, body: JSON.stringify(payment), signal });
  if (response.status === 402) throw new Reject("DECLINED");
  // After any other failure, the money may have moved, so Writ repeats the call with the same key.
  if (!response.ok) throw new Error(`the payment service answered ${response.status}`);
  return { status: (await response.json()).status };
});

const place = orders.command(Place, Order, (c, order, { item, amount_minor, card }) => {
  if (order.status !== "NEW") throw new Reject("PLACED", "this order has been placed", { code: "ALREADY_EXISTS" });
  if (amount_minor <= 0 || !item || new TextEncoder().encode(item).length > 64) {
    throw new Reject("INCOMPLETE", "an order needs an item of up to 64 bytes and an amount above 0");
  }
  [order.status, order.item, order.amount_minor] = ["CHARGING", item, amount_minor];
  payments.emit(c, c.id, { order: c.id, amount_minor, card });
  c.replyLater(20_000);
  return order; // what the customer is told if the processor takes longer
});

payments.onAnswer((c, order, { request, reply, declined }) => {
  if (declined || reply.status === "failed") {
    finish(c, order, request.refund ? "REFUND_REFUSED" : "DECLINED");
  } else if (reply.status !== "succeeded") {
    c.log("the payment is still open", { status: reply.status }, "warn");
  } else if (request.refund) {
    finish(c, order, "REFUNDED");
  } else {
    order.status = "RESERVING";
    c.emit(stock, order.item, Reserve, {});
  }
});

orders.event(Reservation, (c, order, { granted }) => {
  if (granted) return finish(c, order, "CONFIRMED");
  order.status = "REFUNDING";
  payments.emit(c, c.id, { order: c.id, amount_minor: order.amount_minor, refund: true });
});

function finish(c: Context, order: Order, status: Order["status"]): void {
  order.status = status;
  place.pending(c)?.reply(order);
}

stock.command(Restock, Stock, (_, s, { count }) => {
  s.count += count;
  return s;
});

stock.event(Reserve, (c, s) => {
  c.emit(orders, c.source.id, Reservation, { granted: s.count > 0 });
  s.count = Math.max(0, s.count - 1);
});

void app.run();
