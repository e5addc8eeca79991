/** Orders, which have a timer, an index and a sink function. */
import { app } from "./store.js";
import { Reject, int, sendHttp, str } from "./writ/index.js";

// [START timer]
const Order = app.message("Order", { status: str(1), amount_minor: int(2), receipt: str(3) });
const Place = app.message("Place", { amount_minor: int(1) });
const Cancel = app.message("Cancel", {});
const Expire = app.message("Expire", {});

export const orders = app.kind("order", Order);

export const place = orders.command(Place, Order, (c, s, cmd) => {
  if (c.exists) throw new Reject("ORDER_EXISTS", "the order was placed before", { code: "ALREADY_EXISTS" });
  s.status = "open";
  s.amount_minor = cmd.amount_minor;
  c.setTimer("expiry", Expire, {}, { afterMs: 15 * 60 * 1000 });
  return s;
});

export const cancel = orders.command(Cancel, Order, (c, s) => {
  if (s.status !== "open") throw new Reject("NOT_OPEN", "the order is not open");
  s.status = "cancelled";
  c.cancelTimer("expiry");
  return s;
});

orders.command(Expire, Order, (c, s) => {
  s.status = "expired";
  return s;
}, { private: true });
// [END timer]

// [START index]
orders.index("by_status", "status");
// [END index]

// [START sink]
const Payment = app.message("Payment", { card: str(1), amount_minor: int(2) });
const Receipt = app.message("Receipt", { id: str(1) });

export const payments = orders.sink("payments", Payment, Receipt, { worker: { key_window: "24h" } });
// [END sink]

// [START function]
payments.function(async (call, payment) => {
  const response = await sendHttp("http://127.0.0.1:8090/charges", {
    method: "POST",
    headers: { "Content-Type": "application/json", "Idempotency-Key": call.key },
    body: JSON.stringify(payment),
    signal: call.signal,
  });
  if (response.status === 402) throw new Reject("CARD_DECLINED");
  if (!response.ok) throw new Error(`status ${response.status}`); // Writ repeats the call with the same key
  return { id: (await response.json()).id };
});
// [END function]

// [START pay]
const Pay = app.message("Pay", { card: str(1) });

export const pay = orders.command(Pay, Order, (c, s, cmd) => {
  if (s.status !== "open") throw new Reject("NOT_OPEN", "the order is not open");
  s.status = "charging";
  c.cancelTimer("expiry");
  const payment = { card: cmd.card, amount_minor: s.amount_minor };
  const deadline = new Date(c.time.getTime() + 3600 * 1000);
  payments.emit(c, c.id, payment, { key: `charge/${c.id}`, deadline });
  c.replyLater(20 * 1000);
  return s; // the reply if the answer takes longer
});

payments.onAnswer((c, s, answer) => {
  if (answer.declined === undefined) {
    s.status = "paid";
    s.receipt = answer.reply.id;
  } else {
    s.status = "declined";
  }
  pay.pending(c)?.reply(s);
});
// [END pay]
