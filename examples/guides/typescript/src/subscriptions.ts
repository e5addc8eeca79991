/** Subscriptions, which get their price from a plan, and are charged by the calendar. */
import { app } from "./store.js";
import { Ignore, Invalid, Reject, Source, bool, checkCalendar, int, str } from "./writ/index.js";

const Plan = app.message("Plan", { price_minor: int(1) });
const QuoteWanted = app.message("QuoteWanted", {});
const Quote = app.message("Quote", { price_minor: int(1) });
const Subscription = app.message("Subscription", { price_minor: int(1), invoices: int(2), paid_minor: int(3), past_due: bool(4) });
const Subscribe = app.message("Subscribe", { plan: str(1) });
const BillMonthly = app.message("BillMonthly", {});
const BillAt = app.message("BillAt", { cron: str(1).required(), zone: str(2) });
const Renew = app.message("Renew", {});
const Refund = app.message("Refund", { amount_minor: int(1) });

const plans = app.kind("plan", Plan);
// [START window]
export const subscriptions = app.kind("subscription", Subscription, { windowMs: 4 * 86400 * 1000 });
// [END window]

export const setPrice = plans.command(Plan, Plan, (c, s, { price_minor }) => Object.assign(s, { price_minor }));

// [START ask]
const quoteWanted = plans.command(QuoteWanted, Quote, (c, s) => {
  if (!s.price_minor) throw new Reject("NO_PLAN", "there is no such plan");
  return { price_minor: s.price_minor };
});

const quotes = subscriptions.requester(quoteWanted);

export const subscribe = subscriptions.command(Subscribe, Subscription, (c, s, cmd) => {
  quotes.emit(c, cmd.plan, {});
  return c.replyLater(10 * 1000);
});

quotes.onAnswer((c, s, answer) => {
  const pending = subscribe.pending(c);
  if (!pending) throw new Ignore(); // the deadline has passed
  if (answer.declined) {
    pending.reject(new Reject("NO_PRICE", `${pending.command.plan} has no price`));
  } else if (s.price_minor) {
    pending.reject(new Reject("SUBSCRIBED", "there is a subscription already"));
  } else {
    s.price_minor = answer.reply.price_minor;
    pending.reply(s);
  }
});
// [END ask]

// [START deadline]
subscribe.onDeadline((c, s, pending) => {
  pending.reject(new Reject("NO_QUOTE", "the plan has not answered"));
});
// [END deadline]

export const billMonthly = subscriptions.command(BillMonthly, Subscription, (c, s) => {
  // [START months]
  c.setTimer("renew", Renew, {}, { months: 1, catchUp: "all" });
  // [END months]
  return s;
});

export const billAt = subscriptions.command(BillAt, Subscription, (c, s, cmd) => {
  // [START cron]
  try {
    checkCalendar(cmd.cron, cmd.zone);
  } catch (error) {
    throw new Invalid("cron", (error as Error).message);
  }
  c.setTimer("renew", Renew, {}, { cron: cmd.cron, zone: cmd.zone, catchUp: "all" });
  // [END cron]
  return s;
});

// [START sink]
const Charge = app.message("Charge", { customer: str(1), amount_minor: int(2) });
const ChargeResult = app.message("ChargeResult", { status: str(1) });

export const charges = subscriptions.sink("processor", Charge, ChargeResult, {
  http: { key_window: "24h", declined: [402] },
});

subscriptions.command(Renew, Subscription, (c, s) => {
  s.invoices++;
  const charge = { customer: c.id, amount_minor: s.price_minor };
  charges.emit(c, c.id, charge, { key: `invoice/${c.id}/${s.invoices}` });
  return s;
}, { private: true });

charges.onAnswer((c, s, answer) => {
  if (answer.declined !== undefined || answer.reply.status === "failed") s.past_due = true;
  else if (answer.reply.status === "succeeded") s.paid_minor += answer.request.amount_minor;
});
// [END sink]

// [START source]
const hooks = new Source("processor-hooks", { webhook: { retry_horizon: "3d" }, routes: { "*": "ignore" } });
const refunded = hooks.route("charge.refunded", { id: "/customer", fields: "/data" });

subscriptions.command(Refund, Subscription, (c, s, cmd) => {
  s.paid_minor -= cmd.amount_minor;
  return s;
}, { private: true, routes: [refunded] });
// [END source]
