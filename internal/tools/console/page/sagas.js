// The list of sagas, and the timeline of one.
import {caller, get} from "./api.js";
import {age, badge, capital, choose, entityLink, exact, facts, field, filters, h, heading, href, link, note, number, section, shortType, table, when} from "./parts.js";
import {repairButton} from "./repair.js";

const states = {stuck: "bad", held: "bad", running: "plain", waiting: "plain", undoing: "warn", abandoned: "bad", undone: "plain", completed: "good"};
const callStates = {done: "good", open: "warn", postponed: "warn", refused: "bad", unknown: "bad", unreadable: "bad", skipped: "bad", given_up: "warn", abandoned: "bad"};
const stateOf = ({state}) => badge(state, states[state]);
const address = ({tenant, entity, saga}) => ({tenant, entity, saga});
const json = (value) => value && Object.keys(value).length > 0 && h("code", JSON.stringify(value));
const commands = (text) => text.split(/"(writ [^"]+)"/).map((part, i) => i % 2 ? h("code", part) : part);
const stopped = (call) => call.lane === "parked" || call.lane === "unknown";
const shade = (call) => stopped(call) ? "bad" : callStates[call.state] ?? "plain";

function between(from, to) {
  const ms = new Date(to) - new Date(from);
  return ms < 1000 ? `${ms} ms` : ms < 120000 ? `${(ms / 1000).toFixed(1)} s` : age(ms / 1000);
}

function call(s, c, role) {
  const idle = c.state === "planned" || c.state === "unneeded", lane = {tenant: s.tenant, from: s.entity, to: c.to};
  return h("div.call" + (idle ? ".quiet" : ""),
    h("div.line",
      h("p", h("small", role), c.to ? [h("strong", shortType(c.type)), c.sink ? " to sink " : " to ", entityLink(s.tenant, c.to)] : ["Handler ", h("strong", c.handler)]),
      h("p", c.sent_at && c.answered_at && c.state !== "open" && h("span.quiet", between(c.sent_at, c.answered_at), " "), badge(stopped(c) ? c.lane : c.state.replace("_", " "), shade(c)))),
    !idle && facts({
      "Sent": c.sent_at && [when(c.sent_at), `, as call ${c.call}`], "Key": c.key, "External ID": c.external_id, "Message": json(c.request), "Reply": json(c.reply), "Reason": c.refusal,
      "Next attempt": when(c.retry_at), "Settled": c.settled && "By an operator",
      "Waiting": c.waits && [h("p", c.waits), c.lane === "unknown" && [repairButton("settle", lane), " "], c.lane && h("a.button", {href: href("lane", lane)}, "Open lane")],
    }));
}

const signal = (got) => [shortType(got.type), " ", json(got.message), " at ", when(got.at)];

function step(s, one, i) {
  const requests = one.requests ?? [], shades = requests.flatMap((r) => r.undo ? [shade(r), shade(r.undo)] : shade(r));
  const waits = i === s.steps.length - 1 && s.state === "waiting";
  const interrupted = i === s.steps.length - 1 && (s.failure || !s.open) && one.then && !one.signal && !one.refusal;
  const reversed = requests.some((r) => r.undo?.state === "done") || s.failure && requests.length === 0;
  const tone = one.refusal || shades.includes("bad") ? "bad" : waits || shades.includes("warn") ? "warn" : reversed ? "plain" : "good";
  const does = {sleep: "Sleep", wait: ["Wait for a signal to step ", h("strong", one.then)], finish: "Finish", reject: "Reject"}[one.action];
  return h("li." + tone,
    h("div.line", h("strong", one.name), h("small", when(one.at), i > 0 && ` (+${between(s.began_at, one.at)})`)),
    does && h("div.card", h("div.line", h("p", does), waits && badge("waiting", "warn"), interrupted && badge("interrupted")),
      facts({Until: when(one.until), Signal: one.signal && signal(one.signal), Reason: one.refusal})),
    requests.map((r) => h("div.card", call(s, r, r.irreversible ? "Irreversible" : r.undo ? "Request" : "Harmless"), r.undo && call(s, r.undo, "Undo"))));
}

function actions(s) {
  const offered = s.state === "held" ? {continue: "Continue", undo: !s.irreversible && "Undo"} : {
    retry: ["step_failed", "undo_rejected", "refused_after_irreversible", "unreadable_reply"].includes(s.problem) && "Retry",
    skip: (s.problem === "undo_rejected" || s.problem === "step_failed" && s.failure) && "Skip the undo",
    cancel: s.open && !s.failure && !s.irreversible && "Cancel the saga",
  };
  return h("div.actions", Object.entries(offered).map(([action, text]) => text && repairButton(action, address(s), text)));
}

export const timeline = (s) => h("div.beside.saga",
  section("Steps", h("ol.steps", s.steps.map((one, i) => step(s, one, i)),
    s.problem === "step_failed" && h("li.bad", h("strong", s.step), h("div.card", "Its handler fails.", h("pre", s.reason))))),
  section("Saga", h("div.card",
    h("div.line", h("p", stateOf(s), s.open && [" at step ", h("strong", s.step)]), actions(s)),
    s.advice && h("p.note.bad", s.why && [h("strong", capital(s.why), "."), " "], commands(s.advice)),
    facts({
      "Waits for": s.waits_for && capital(s.waits_for), "Latest error": (!s.problem || s.problem === "past_deadline") && s.reason, "Reason to undo": s.failure,
      "Entity": entityLink(s.tenant, s.entity), "Command": s.command, "Label": s.label,
      "Key": s.key && link("explain", {tenant: s.tenant, entity: s.entity, key: s.key, command: s.command}, s.key),
      "Requested by": s.requested_by && link("sagas", {tenant: s.tenant, entity: s.requested_by}, s.requested_by),
      "Began": when(s.began_at), [s.open ? "Last change" : "Ended"]: when(s.updated_at), "Deadline": when(s.deadline),
      "Early signals": s.signals?.map((got) => h("p", `For ${got.step}: `, signal(got))), "ID": link("saga", address(s), h("code", s.saga)),
    }))));

export const sagaTable = (list, none) => table(["Entity", "State", "Step", "Details", "Began", ""], list.map((s) => [
  [entityLink(s.tenant, s.entity), h("p.quiet", shortType(s.command), s.label && ` ${s.label}`, s.tenant !== caller.who.tenant && `, tenant ${s.tenant}`)],
  stateOf(s), s.step, s.why ? capital(s.why) : s.open ? `Waits for ${s.waits_for}` : s.failure, when(s.began_at), link("saga", address(s), "Show steps"),
]), none);

export const sagas = {
  title: "Sagas",
  live: true,
  top: (params) => [
    heading("Sagas", "Those that need an operator come first."),
    filters("sagas", "Filter", choose("State", "state", params, params.entity?.includes("/") ? "any" : "any open", Object.keys(states)), field("Step", "step", params),
      field("Entity", "entity", params, {placeholder: "kind or kind/id"}), field("Command", "command", params), field("Tenant", "tenant", params, {placeholder: "all"})),
  ],
  async body(params) {
    const {groups, sagas, missed} = await get("sagas", params), total = groups.reduce((sum, g) => sum + g.count, 0);
    return [
      missed && note("This list is not complete. ", missed.join("; ")),
      total > 1 && section("By step", table(["Command", "State", "Step", "Sagas", "Oldest began"], groups.map((g) => [
        [shortType(g.command), h("span.quiet", " of ", g.kind)], [stateOf(g), g.problem && h("span.quiet", " ", g.problem.replaceAll("_", " "))], g.step,
        link("sagas", {entity: g.kind, ...params, command: g.command, state: g.state, step: g.step}, number(g.count)), when(g.oldest)]))),
      section("Sagas", sagaTable(sagas, "No saga matches.")),
      total > sagas.length && note(`These are ${sagas.length} of ${number(total)}. Narrow the filter, or use "writ sagas list".`),
    ];
  },
};

export const saga = {
  title: "Saga",
  under: "sagas",
  ofTenant: true,
  live: true,
  top: ({tenant, entity = ""}) => heading(exact(entity), `A saga of tenant ${tenant}.`),
  body: async (params) => timeline(await get("saga", params)),
};
