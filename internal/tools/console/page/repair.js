// The dialog for all repairs. The node builds the preview, and gets back the chosen operation.
import {caller, get, mayRepair, post, query} from "./api.js";
import {badge, capital, count, facts, failure, fill, form, h, note, notify, refresh, table, when} from "./parts.js";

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
  h("button", {value: action + query(params), onclick: () => ask(action, params)}, text + "…");

const closer = (text) => h("button", {type: "button", onclick: () => dialog.close()}, text);

// The title takes the focus: a second Enter must not confirm what nobody has read.
function tell(box, title, ...content) {
  fill(box, h("h2", {id: "question", tabIndex: -1}, title), content).firstChild.focus();
}

async function ask(action, params) {
  const box = h("div"); // its own, so that a late answer cannot fill a later dialog
  fill(dialog, box).showModal();
  tell(box, "Preparing a preview…", closer("Cancel"));
  try {
    const p = await get("preview", {...params, action});
    tell(box, p.title, h("p.quiet", "This is a preview. Nothing has been changed."),
      table(["From", "To", "Tenant", "State", "Events", ...p.rows ? [] : ["Why"]],
        p.lanes?.map((l) => [l.from, l.to, l.tenant, badge(l.state), l.waiting, ...p.rows ? [] : [l.reason]])),
      table(["Problem", "Record", "Outcome", "Why"], p.problems?.map(problemCells)),
      p.rows?.map((row) => eventCard(row)), p.call && callFacts(p.call), p.notes?.map((text) => note(text)),
      p.choices ? choices(box, action, p) : [note(`There is nothing to ${action} now.`), closer("Close")]);
  } catch (error) {
    tell(box, "No preview", failure(error.message), closer("Close"));
  }
}

function choices(box, action, p) {
  const allowed = mayRepair(p.permission);
  return form("choices", ({choice = 0}) => order(box, action, p.choices[choice].order),
    p.choices.map((c, i) => c.label
      ? h("label.check.card", h("input", {type: "radio", name: "choice", value: i, required: true}), h("div", h("strong", c.label), h("p.quiet", c.follows)))
      : h("p", c.follows)),
    !allowed && note("The console is read-only: ", caller.who.open ? "this node has no tokens. Use the command line, or start it with --tokens." : `your token lacks the permission "${p.permission}".`),
    h("details", {open: !allowed}, h("summary", "Equivalent command"), h("pre", p.choices.map((c) => c.command).join("\n"))),
    h("div.actions", closer(action === "cancel" ? "Close" : "Cancel"),
      h(action === "skip" ? "button.primary.bad" : "button.primary", {disabled: !allowed}, p.confirm ?? (action === "skip" ? "Skip permanently" : capital(action) + " now"))));
}

async function order(box, action, what) {
  tell(box, "Waiting for the cluster…");
  const fail = (title, ...content) => {
    if (!fill(dialog, box).open) dialog.showModal();
    tell(box, title, content, closer("Close"));
  };
  try {
    const result = await post("repair", what), noun = what.problems ? "record" : "lane";
    if (result.failed.length) {
      fail(`${what.problems ? "Resolved" : done[action]} ${result.done} of ${count(result.done + result.failed.length, noun)}`, result.failed.map((text) => failure(text)));
    } else {
      if (box.isConnected) dialog.close();
      notify(`${done[action]}${result.done > 1 ? " " + count(result.done, noun) : ""}. This page will show the result.`);
    }
  } catch (error) {
    fail(error.status < 500 ? "The operation was refused" : "The outcome of the operation is unknown", failure(error.message));
  }
  refresh();
}
