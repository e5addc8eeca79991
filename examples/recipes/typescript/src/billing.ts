/** Usage-based billing: a customer gets an invoice each month, whose charge is retried until it is paid or lost. */
import { env } from "node:process";
import { App, type Context, Empty, type Infer, type Next, NotYet, Reject, Source, int, literal, sendHttp, sleep, str } from "./writ/index.js";

const DAY = 24 * 3600 * 1000;
const STATUSES = ["open", "overdue", "paid", "lost"] as const;

export const app = new App("billing.v1", { emitsTo: ["endpoint"] });
const Customer = app.message("Customer", { card: str(1), units: int(2) });
const Open = app.message("Open", { card: str(1) });
const Use = app.message("Use", { units: int(1) });
const CloseMonth = app.message("CloseMonth", {});
const Charge = app.message("Charge", { customer: str(1), card: str(2), cents: int(3) });
const Invoice = app.message("Invoice", { status: literal(1, STATUSES), customer: str(2), attempts: int(3) });
const Transferred = app.message("Transferred", {});
export const Notice = app.message("Notice", { invoice: str(1), status: literal(2, STATUSES) });
type Invoice = Infer<typeof Invoice>;

// [START stream]
export const customers = app.kind("customer", Customer, { windowMs: 7 * DAY });
// [END stream]
export const statements = customers.journal("statements", Charge);
export const invoices = app.kind("invoice", Invoice, { windowMs: 4 * DAY });
export const bank = new Source("bank", { webhook: { retry_horizon: "3d" }, routes: { "*": "ignore" } });

// [START httpx]
const payments = invoices.sink("payments", Charge, Empty, { worker: { key_window: "24h" } });

payments.function(async (call, { card, cents }) => {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": call.key };
  const response = await sendHttp(`${env.VENDOR_URL}/charges`, { method: "POST", headers, body: JSON.stringify({ card, cents }), signal: call.signal });
  await response.body?.cancel();
  if (response.status === 402) throw new Reject("CARD_DECLINED");
  if (response.status === 429) throw new NotYet(2000, "RATE_LIMIT");
  if (!response.ok) throw new Error(`the vendor has answered ${response.status}`);
});
// [END httpx]

function mark(c: Context, invoice: Invoice, status: Invoice["status"]): void {
  if (status === invoice.status) return;
  invoice.status = status;
  c.emit("endpoint", invoice.customer, Notice, { invoice: c.id, status });
}

// [START retry]
export const PAUSES = [1 * DAY, 3 * DAY, 5 * DAY];
const collect = invoices.saga(Charge, Empty, { requestedBy: ["customer"] });

function attempt(c: Context, invoice: Invoice): Next {
  invoice.attempts++;
  return payments.call(c.id, collect.command(c), { irreversible: true }).next(charged).otherwise(declined);
}

collect.start((c, invoice, { customer }) => {
  invoice.customer = customer;
  return attempt(c, invoice);
});

const charged = collect.step("charged", Empty, (c, invoice) => {
  mark(c, invoice, "paid");
  return collect.finish();
});

const declined = collect.recovery("declined", (c, invoice) => {
  const pause = PAUSES[invoice.attempts - 1];
  mark(c, invoice, pause ? "overdue" : "lost");
  return pause ? sleep(pause, again) : collect.finish();
});

const again = collect.step("again", Empty, attempt);

invoices.command(Transferred, Empty, (c, invoice) => {
  if (!c.exists) throw new Reject("NO_INVOICE");
  if (collect.running(c)) collect.cancel(c); // this also withdraws a charge that has not been sent yet
  mark(c, invoice, "paid");
}, { private: true, routes: [bank.route("transfer.received", { id: "/invoice", fields: "/data" })] });
// [END retry]

const collections = customers.requester(collect);
collections.onAnswer(() => {}); // the invoice itself tells the customer how it has ended

// [START create]
export const openAccount = customers.command(Open, Empty, (c, customer, { card }) => {
  if (c.exists) throw new Reject("EXISTS");
  customer.card = card;
  c.setTimer("month", CloseMonth, {}, { months: 1, catchUp: "all" });
});

export const use = customers.command(Use, Empty, (c, customer, { units }) => {
  if (!c.exists) throw new Reject("NO_CUSTOMER");
  customer.units += units;
});
// [END create]

customers.command(CloseMonth, Empty, (c, customer) => {
  const charge = { customer: c.id, card: customer.card, cents: 1000 + 2 * customer.units };
  customer.units = 0;
  statements.append(c, charge);
  collections.emit(c, `${c.id}.${c.due?.toISOString().slice(0, 7)}`, charge);
}, { private: true });
