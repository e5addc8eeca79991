// The application of test/conformance.
import { App, Empty, Ignore, Invalid, NotYet, Reject, Source, bigint, bool, gather, int, nested, sleep, str, wait as waitFor } from "writ";

export const app = new App("writ.conformance.v1");
const Box = app.message("Box", { total: bigint(1), label: str(2), notes: str(3).repeated() });
const Added = app.message("Added", { n: bigint(1) });
const Item = app.message("Item", { key: str(1), n: int(2) });
const Total = app.message("Total", { count: int(1), sum: int(2) });
const Ring = app.message("Ring", {});
const Echo = app.message("Echo", {});
const Charge = app.message("Charge", { n: int(1) });
const Receipt = app.message("Receipt", { id: str(1) });

export const box = app.kind("box", Box);
const items = box.table("items", Item);
const history = box.journal("history", Added);
box.index("label");
export const processor = box.sink("processor", Charge, Receipt, { http: { key_window: "24h", declined: [402] } });
const vendor = box.sink("vendor", Charge, Receipt, { worker: { key_window: "24h", timeout: "3s" } });
const hooks = new Source("hooks", { webhook: { retry_horizon: "1h" } });

// command declares a command that replies with the state.
const command = (message, handler, options) => box.command(message, Box, (c, b, cmd) => (handler(c, b, cmd), b), options);

export const add = command(app.message("Add", { n: bigint(1), forward_to: str(2) }), (c, b, { n, forward_to }) => {
  b.total += n;
  if (n < 0n) throw new Invalid("n", "must not be negative");
  if (n === 0n || n === 13n) throw new Reject("UNLUCKY", "not this number", { code: "OUT_OF_RANGE", details: { box: c.id } });
  history.append(c, { n });
  if (forward_to) c.emit(box, forward_to, Added, { n });
  if (c.caller.source) b.notes.push(`source ${c.caller.source}`);
  c.log("added", { n }, "debug");
}, { routes: [hooks.route("added", { id: "/box", fields: "/data" })] });

box.event(Added, (c, b, { n }) => {
  if (!c.exists) throw new Ignore();
  b.total += n;
  b.label = `from ${c.source.kind}/${c.source.id}`;
});

const relabel = command(app.message("Label", { label: str(1) }), (c, b, { label }) => (b.label = label));

export const put = box.command(app.message("Put", { items: nested(1, Item).repeated() }), Total, (c, b, cmd) => {
  const total = Total.create();
  for (const item of cmd.items) {
    const old = items.get(c, item.key);
    if (old) [total.count, item.n] = [total.count + 1, item.n + old.n];
    total.sum += item.n;
    if (item.n) items.put(c, item.key, item);
    else items.delete(c, item.key);
  }
  return total;
});

export const sum = box.query(app.message("Sum", { start: str(1), end: str(2) }), Total, (c, b, { start, end }) => {
  const found = [...items.range(c, start, end)];
  return { count: found.length, sum: found.reduce((total, [, { n }]) => total + n, 0) };
});

export const remind = command(app.message("Remind", { name: str(1), after_ms: int(2) }), (c, b, { name, after_ms }) => {
  if (after_ms) c.setTimer(name, Ring, {}, { afterMs: after_ms });
  else c.cancelTimer(name);
});

export const ring = command(Ring, (c, b) => c.due <= c.time && b.notes.push(`timer ${c.caller.timer}`), { private: true });

export const wait = box.command(app.message("Wait", { within_ms: int(1), echo: bool(2) }), Box, (c, b, cmd) => {
  b.notes.push("waiting");
  if (cmd.echo) c.emit(box, c.id, Echo, {});
  return c.replyLater(cmd.within_ms);
});

wait.onDeadline((c, b, pending) => {
  b.notes.push(`deadline ${pending.command.within_ms}`);
  pending.reject(new Reject("LATE", "nobody came"));
});

box.event(Echo, (c) => wait.pending(c) && wait.pending(c).reply({ label: "echo" }));

command(app.message("Release", {}), (c, b) => {
  for (const pending of wait.allPending(c)) {
    b.total++;
    pending.reply({ label: "released", total: BigInt(pending.command.within_ms) });
  }
});

export const charge = command(Charge, (c, b, cmd) => (cmd.n >= 100 ? vendor : processor).emit(c, c.id, cmd,
  cmd.n >= 1000 ? { key: `charge-${cmd.n}`, deadline: new Date(cmd.n * 1000) } : `charge-${cmd.n}`));

let release, postponed = 0, cancelled = false;
const released = new Promise((resolve) => (release = resolve));

vendor.function(async (call, { n }) => {
  if (n === 105) throw new Error("on purpose");
  if (call.deadline && call.attempt < 3) throw new NotYet(1, "BUSY");
  if (n >= 1000) return { id: `until ${call.deadline.getTime() / 1000}` };
  if (n === 100) await released;
  if (n === 101 && !postponed++) throw new NotYet(100, "BUSY");
  if (n === 102) throw call.inDoubt ? new Reject("EXPIRED", "the card has expired") : new Error("on purpose");
  if (n === 103 && !cancelled) await new Promise((_, fail) => call.signal.addEventListener("abort", () => ((cancelled = true), fail(call.signal.reason))));
  if (n === 106) await new Promise((_, fail) => call.unwanted.addEventListener("abort", () => (release(), fail(new Error("stopped")))));
  if (n === 107) return { id: "half a character: \ud83d" };
  if (n === 104) release();
  return { id: `${call.key} ${call.tenant}/${call.source.kind}/${call.id}` };
}, { limit: 16 });

vendor.onAnswer((c, b, a) => b.notes.push(a.expired ? "too late" : a.declined || a.reply.id));

processor.onAnswer((c, b, a) => b.notes.push(a.declined ? `declined ${a.request.n} ${a.status}` : `paid ${a.request.n} ${a.reply.id}`));

command(app.message("Misbehave", { how: str(1) }), (c, b, { how }) => {
  b.total++;
  if (how === "not_yet") throw new NotYet(60000, "CLOSED", "come back later");
  if (how !== "stray") throw new Error("on purpose");
  c.emit("stranger", "1", Added, { n: 1n });
});

export const remove = command(app.message("Remove", {}), (c) => c.delete());

const take = box.command(app.message("Take", { n: bigint(1) }), Total, (c, b, { n }) => {
  if (b.total < n) throw new Reject("SHORT", "too few", { code: "OUT_OF_RANGE", details: { has: b.total } });
  [b.total, b.label] = [b.total - n, `for ${c.requester.kind}/${c.requester.id}`];
  return { sum: Number(b.total) };
}, { requestedBy: ["box"] });

const loans = box.requester(app.foreignCommand("box", take.message, Total));

export const borrow = command(app.message("Borrow", { box: str(1), n: bigint(2), late: bool(3) }), (c, b, cmd) =>
  loans.emit(c, cmd.box, { n: cmd.n }, cmd.late ? { deadline: new Date(c.time - 3600000) } : {}));

loans.onAnswer((c, b, { request, reply, expired, rejection: no }) => {
  if (no) b.notes.push(expired ? "too late" : `${no.reason} ${no.code} ${no.message} ${no.details.has}`);
  else if (request.n) b.notes.push(`${c.source.id} gave ${request.n}, has ${reply.sum}`);
  else if (++b.total < 40) loans.emit(c, c.source.id, request, { newChain: true });
});

const Collect = app.message("Collect", { boxes: str(1).repeated(), label: str(2), wait_ms: int(3), deadline_ms: int(4), early: bool(5) });
const Decide = app.message("Decide", { label: str(1), n: bigint(2) });
export const collect = box.saga(Collect, Box, { deadlineMs: 3600000, returnsView: true });

collect.start((c, b, cmd) =>
  gather(cmd.boxes.map((id) => take.call(id, { n: 1n }, { undo: add.call(id, { n: 1n }) })), taken).label(cmd.label).deadline(cmd.deadline_ms));

const taken = collect.join("taken", [Receipt, Total], (c, b, totals) => {
  b.notes.push(...totals.map((total) => `left ${total.sum}`));
  return vendor.call(c.id, { n: 200 }, { undo: refund, key: `fee-${c.id}`, timeoutMs: 3600000 }).next(paid);
});
const refund = collect.undo("refund", Receipt, (c, b, { id }) => relabel.call(c.id, { label: `${c.source.kind} refunds ${id}` }));
const paid = collect.step("paid", Receipt, () => sleep(1, rested));
const rested = collect.step("rested", Empty, (c) => {
  const { wait_ms, early } = collect.command(c), waiting = waitFor(decided, { timeoutMs: wait_ms }).otherwise(undecided);
  return early ? collect.replyNow({ label: "early" }, waiting) : waiting;
});
const decided = collect.step("decided", Decide, (c, b, { n }) => add.call(c.id, { n }, { irreversible: true }).next(done), { formerNames: ["approved"] });
const undecided = collect.recovery("undecided", (c, b, { reason }) => relabel.call(c.id, { label: reason }, { harmless: true }).next(done));
const done = collect.step("done", Box, (c, b, reply) => collect.finish(reply));
collect.onUndone((c, b, { reason }) => b.notes.push(`undone ${reason}`));

command(Decide, (c, b, cmd) => {
  if (cmd.n < 0) b.label = `${collect.running(c, cmd.label)} ${collect.running(c, "other")}`;
  else if (cmd.n) decided.signal(c, cmd, cmd.label);
  else collect.cancel(c, cmd.label);
});

const delegate = box.saga(app.message("Delegate", { box: str(1) }), Box, { deadlineMs: 3600000 });

delegate.start((c, b, cmd) => (!cmd.box ? delegate.replyNow(b, waitFor(ended)) : gather([
  collect.call(cmd.box, { wait_ms: 1, deadline_ms: 3600000 }, { ownUndos: true }),
  processor.call(c.id, { n: 2 }, { key: `charge-2-${c.id}`, harmless: true }),
  vendor.call("quote", { n: 105 }, { harmless: true, timeoutMs: 1000, giveUp: true }),
  sum.call("priced", {}),
], joined).otherwise(sort)));

const joined = delegate.join("joined", [Box, Receipt, Total], (c, b) => delegate.finish(b));
const sort = delegate.recovery("sort", (c, b) => {
  b.notes.push(...delegate.results(c, Box, Total).map(({ reply, refusal, body }) =>
    (refusal ? `${refusal.reason} ${Buffer.from(body)}` : reply.label ?? `sum ${reply.sum}`)));
  return vendor.call("order", { n: 105 }, { undoAnyway: relabel.call(c.id, { label: "cancelled" }) }).next(ended).deadline(1000);
});
const ended = delegate.step("ended", Receipt, (c, b) => delegate.finish(b));
delegate.onAbandoned((c, b, { reason }) => void (b.label = reason));

if (process.argv[1].endsWith("conformance.mjs")) app.run();
