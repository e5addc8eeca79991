/** A refund sets money aside, and waits up to three days for an approval before it pays. */
import { App, Empty, Invalid, Reject, bool, int, literal, str, wait } from "./writ/index.js";

const DAY = 24 * 3600 * 1000;

export const app = new App("refunds.v1");
const Claim = app.message("Claim", { account: str(1), cents: int(2) });
const Decide = app.message("Decide", { approved: bool(1) });
const Refund = app.message("Refund", { status: literal(1, ["new", "waiting", "decided", "paid", "denied"]) });
const Budget = app.message("Budget", { cents: int(1) });
const Spend = app.message("Spend", { cents: int(1) });

export const refunds = app.kind("refund", Refund), budgets = app.kind("budget", Budget);
export const bank = refunds.sink("bank", Claim, Empty, { http: { key_window: "24h", declined: [402] } });

export const fund = budgets.command(Budget, Budget, (c, budget, { cents }) => {
  budget.cents += cents;
  return budget;
});

const spend = budgets.command(Spend, Budget, (c, budget, { cents }) => {
  if (budget.cents < cents) throw new Reject("NO_BUDGET", `only ${budget.cents} cents are left`);
  budget.cents -= cents;
  return budget;
}, { requestedBy: ["refund"] });

export const claim = refunds.saga(Claim, Refund, { deadlineMs: 4 * DAY });

claim.start((c, refund, { cents }) => {
  if (cents < 1) throw new Invalid("cents", "must be positive");
  if (c.exists) throw new Reject("CLAIMED", "this refund has been claimed");
  return spend.call("support", { cents }, { undo: fund.call("support", { cents }) }).next(review);
});

// [START wait]
const review = claim.step("review", Budget, (c, refund) => {
  refund.status = "waiting";
  return claim.replyNow(refund, wait(decided, { timeoutMs: 3 * DAY }).otherwise(overdue));
});

export const decide = refunds.command(Decide, Refund, (c, refund, cmd) => {
  if (!cmd.approved && claim.running(c)) {
    claim.cancel(c); // unlike a signal, this withdraws a payment that waits for the bank
  } else if (cmd.approved && refund.status === "waiting") {
    refund.status = "decided";
    decided.signal(c, cmd);
  } else {
    throw new Reject("NOT_WAITING", "the refund needs no decision");
  }
  return refund;
});

const decided = claim.step("decided", Decide, (c) => bank.call(c.id, claim.command(c), { irreversible: true }).next(paid));
// [END wait]

// [START recovery]
const overdue = claim.recovery("overdue", (c, refund, why) => {
  if (claim.command(c).cents > 2000) throw new Reject(why.reason);
  refund.status = "decided";
  return bank.call(c.id, claim.command(c), { irreversible: true }).next(paid);
});
// [END recovery]

const paid = claim.step("paid", Empty, (c, refund) => {
  refund.status = "paid";
  return claim.finish(refund);
});

claim.onUndone((c, refund) => {
  refund.status = "denied";
});
