// The dialog for all repairs. The node makes the plans, and gets back the choice and the revisions that were shown.
import {caller, mayRepair, post, query} from "./api.js";
import {badge, capital, count, exact, facts, failure, field, fill, form, go, h, note, notify, refresh, table, when} from "./parts.js";

const dialog = document.querySelector("dialog");
const done = {replay: "Replayed", skip: "Skipped", settle: "Settled", resume: "Resumed", retry: "Retried", cancel: "Cancelled", continue: "Continued", undo: "Began to undo"};

export const callFacts = (call) => facts({
  "ID at the receiver": h("code", call.event_id),
  "Attempts": [call.attempts, call.last_at > 0 && [", the latest at ", when(call.last_at)]],
  "Latest answer": call.reason || call.status,
  "Next attempt": call.state === "OPEN" && when(call.not_before),
});

export const eventCard = (row, more) => h("div.card",
  h("div.line", h("p", h("strong", row.type || "Skipped by an operator"), h("span.quiet", ` · row ${row.row} · `, when(row.at))), more),
  row.payload && h("pre", row.payload));

// problemCells shows a source's problem. One whose outcome is unknown must never look as if it had no effect.
export const problemCells = (p) => [
  [p.number, h("p.quiet", when(p.at))], p.record,
  p.now === "open" ? [badge(p.was, p.was === "unknown" ? "bad" : "warn"), h("p.quiet", p.was === "unknown" ? "May have taken effect" : "No effect", !p.retryable && "; no copy to retry")]
    : [badge(p.now), h("p.quiet", "Was ", p.was)],
  [p.reason, p.content && h("details", h("summary", "Content"), h("pre", p.content))],
];

export const repairButton = (action, params, text = capital(action)) =>
  h("button", {value: action + query(params), onclick: () => ask({...params, action})}, text + "…");

const closer = (text) => h("button", {type: "button", onclick: () => dialog.close()}, text);

// The title takes the focus: a second Enter must not confirm what nobody has read.
function tell(box, title, ...content) {
  fill(box, h("h2", {id: "question", tabIndex: -1}, title), content).firstChild.focus();
}

async function ask(params) {
  const box = h("div"); // its own, so that a late answer cannot fill a later dialog
  fill(dialog, box).showModal();
  tell(box, "Preparing a preview…", closer("Cancel"));
  try {
    const p = await post("preview", params);
    tell(box, p.title, h("p.quiet", "This is a preview. Nothing has been changed."),
      table(["From", "To", "Tenant", "State", "Events", ...p.rows ? [] : ["Why"]],
        p.lanes?.map((l) => [exact(l.from), exact(l.to), l.tenant, badge(l.state), l.waiting, ...p.rows ? [] : [l.reason]])),
      table(["Problem", "Record", "Outcome", "Why"], p.problems?.map(problemCells)),
      p.rows?.map((row) => eventCard(row)), p.call && callFacts(p.call),
      [p.notes, p.choices?.map((c) => [c.warnings, c.items.map((item) => item.note)])].flat(Infinity).map((text) => text && note(text)),
      p.choices?.length ? choices(box, params, p) : [note(`There is nothing to ${params.action} now.`), closer("Close")]);
  } catch (error) {
    tell(box, "No preview", failure(error.message), closer("Close"));
  }
}

function choices(box, params, p) {
  const {action} = params, {permissions} = p.choices[0], allowed = permissions.some(mayRepair), commands = h("pre"), refusal = h("div");
  const show = (list) => {
    fill(commands, list.map((c) => c.command).join("\n"));
    fill(refusal, list.map((c) => c.refusal && note(capital(c.refusal), "."))); // of a choice that takes a reply
    return list;
  };
  const review = (reply) => post("preview", {...params, reply}).then((fresh) => show(fresh.choices ?? []), (error) => show([{refusal: error.message}]));
  async function confirm({choice = "", reply}) {
    const chosen = p.choices.find((c) => c.label === choice);
    if (chosen.takes_reply && (await review(reply)).some((c) => c.refusal)) refusal.previousSibling.control.focus();
    else if (box.isConnected && dialog.open) order(box, {...params, choice, reply}, p, chosen.items);
  }
  show(p.choices);
  return form("choices", confirm,
    p.choices.map((c) => [
      c.label ? h("label.check.card", h("input", {type: "radio", name: "choice", value: c.label, required: true}), h("div", h("strong", c.label), h("p.quiet", c.follows))) : h("p", c.follows),
      c.takes_reply && [field("If it happened: the receiver's reply, as JSON", "reply", {}, {onchange: (event) => review(event.target.value.trim())}), refusal],
    ]),
    !allowed && note("The console is read-only: ", caller.who.open ? "this node has no tokens. Use the command line, or start it with --tokens." : `your token lacks the permission "${permissions[0]}".`),
    h("details", {open: !allowed}, h("summary", "Equivalent command"), commands),
    h("div.actions", closer(action === "cancel" ? "Close" : "Cancel"),
      h(action === "skip" ? "button.primary.bad" : "button.primary", {disabled: !allowed}, params.saga ? p.title : action === "skip" ? "Skip permanently" : capital(action) + " now")));
}

async function order(box, params, p, items) {
  tell(box, "Waiting for the cluster…");
  const fail = (title, ...content) => {
    if (!fill(dialog, box).open) dialog.showModal();
    tell(box, title, content, closer("Close"));
  };
  try {
    const result = await post("repair", params, items.map((item) => item.revision)), noun = p.problems ? "record" : "lane", shown = (p.problems ?? p.lanes)?.length;
    if (result.failed.length) {
      fail(`${p.problems ? "Resolved" : done[params.action]} ${result.done} of ${count(items.length, noun)}`, result.failed.map((text) => failure(text)));
    } else {
      if (box.isConnected) dialog.close();
      notify(`${done[params.action]}${shown > 1 ? " " + count(shown, noun) : ""}. This page will show the result.`);
      // Other views show a saga only while it is open.
      if (params.saga && box.isConnected && !location.hash.startsWith("#/saga?")) go("saga", {tenant: params.tenant, entity: params.entity, saga: params.saga});
    }
  } catch (error) {
    fail(error.status < 500 ? "The operation was refused" : "The outcome of the operation is unknown", failure(error.message));
  }
  refresh();
}
