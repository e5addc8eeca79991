/** Tills, which keep a journal of their sales. */
import { app } from "./store.js";
import { int } from "./writ/index.js";

const Till = app.message("Till", { total_minor: int(1) });
const Sale = app.message("Sale", { amount_minor: int(1) });
const Close = app.message("Close", {});

export const tills = app.kind("till", Till);

// [START journal]
export const sales = tills.journal("sales", Sale);

export const sell = tills.command(Sale, Till, (c, s, sale) => {
  s.total_minor += sale.amount_minor;
  sales.append(c, sale);
  return s;
});
// [END journal]

// [START schedule]
tills.schedule("main", "close", Close, {}, { cron: "0 3 * * *", zone: "Europe/Berlin", catchUp: "once" });

tills.command(Close, Till, (c, s) => {
  s.total_minor = 0;
  return s;
}, { private: true });
// [END schedule]
