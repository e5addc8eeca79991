/** An order reserves stock, charges a card and ships. If it cannot ship, Writ undoes the rest. Amounts are in cents. */
import { vendor } from "./vendor.js";
import { App, Invalid, Reject, int, literal, str } from "./writ/index.js";

export const app = new App("orders.v1");
const Place = app.message("Place", { sku: str(1), quantity: int(2), card: str(3), address: str(4) });
const Cancel = app.message("Cancel", {});
const Order = app.message("Order", { status: literal(1, ["new", "open", "shipped", "failed"]), tracking: str(2), failure: str(3) });
const Stock = app.message("Stock", { count: int(1), price: int(2) });
const Reserve = app.message("Reserve", { quantity: int(1) });
const Reserved = app.message("Reserved", { total: int(1) });
const Release = app.message("Release", { quantity: int(1) });
const Charge = app.message("Charge", { cents: int(1), card: str(2) });
const Refund = app.message("Refund", { charge: str(1) });
const Ship = app.message("Ship", { address: str(1) });
const Receipt = app.message("Receipt", { id: str(1) });

export const orders = app.kind("order", Order), stock = app.kind("stock", Stock);
orders.index("status");
// [START parts]
export const charges = orders.sink("payments", Charge, Receipt, { worker: { key_window: "24h" } });
export const refunds = orders.sink("payments", Refund, Receipt);
export const shipments = orders.sink("carrier", Ship, Receipt, { worker: { key_window: "24h" } });

const reserve = stock.command(Reserve, Reserved, (c, s, { quantity }) => {
  if (s.count < quantity) throw new Reject("SOLD_OUT", `only ${s.count} are left`);
  s.count -= quantity;
  return { total: s.price * quantity };
}, { requestedBy: ["order"] });
// [END parts]

const release = stock.command(Release, Stock, (c, s, { quantity }) => {
  s.count += quantity;
  return s;
}, { requestedBy: ["order"] });

export const restock = stock.command(Stock, Stock, (c, s, { count, price }) => {
  [s.count, s.price] = [s.count + count, price];
  return s;
});

// [START flow]
export const place = orders.saga(Place, Order, { deadlineMs: 15 * 60 * 1000 });

place.start((c, order, { sku, quantity }) => {
  if (!sku || quantity < 1) throw new Invalid("quantity", "an order needs at least one item of a sku");
  if (c.exists) throw new Reject("PLACED", "this order has been placed");
  order.status = "open";
  return reserve.call(sku, { quantity }, { undo: release.call(sku, { quantity }) }).next(pay);
});

const pay = place.step("pay", Reserved, (c, order, { total }) =>
  charges.call(c.id, { cents: total, card: place.command(c).card }, { undo: refund }).next(ship));

const refund = place.undo("refund", Receipt, (c, order, charge) => refunds.call(c.id, { charge: charge.id }));

const ship = place.step("ship", Receipt, (c) =>
  shipments.call(c.id, { address: place.command(c).address }, { irreversible: true }).next(done));

const done = place.step("done", Receipt, (c, order, parcel) => {
  [order.status, order.tracking] = ["shipped", parcel.id];
  return place.finish(order);
});

place.onUndone((c, order, why) => {
  [order.status, order.failure] = ["failed", why.reason];
});
// [END flow]

// [START cancel]
export const cancel = orders.command(Cancel, Order, (c, order) => {
  place.cancel(c);
  return order;
});
// [END cancel]

charges.function((call, request) => vendor.post("charges", call.key, call.id, request, call.signal));
refunds.function((call, request) => vendor.post("refunds", call.key, call.id, request, call.signal));
shipments.function((call, request) => vendor.post("parcels", call.key, call.id, request, call.signal));
