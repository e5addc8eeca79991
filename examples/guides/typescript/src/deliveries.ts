/** Deliveries, whose fields have declared types. */
import { app } from "./store.js";
import { date, decimal, json, literal } from "./writ/index.js";

// [START types]
const Delivery = app.message("Delivery", {
  fee: decimal(1).required(),
  deliver_on: date(2).optional(),
  status: literal(3, ["open", "cancelled"]),
  label: json(4),
});
// [END types]

const deliveries = app.kind("delivery", Delivery);

// [START rename]
export const arrange = deliveries.command(Delivery, Delivery, (c, s, { fee, deliver_on, status, label }) => {
  return Object.assign(s, { fee, deliver_on, status, label });
}, { formerNames: ["store.v1.Shipment"] });
// [END rename]
