// Lanes whose events have not arrived, and one such lane.
import {caller, get} from "./api.js";
import {concerns} from "./cluster.js";
import {callFacts, eventCard, repairButton} from "./repair.js";
import {badge, capital, entityLink, exact, facts, field, filters, h, heading, href, link, note, section, table, when} from "./parts.js";

const meanings = {
  unknown: "A call may have taken effect. Check with its receiver, then settle it.",
  parked: "The first waiting event was refused. Replay it once the cause is gone, or skip it.",
  paused: "An operator has paused this lane. Its events wait until it is resumed.",
  delayed: "Delivery is retried automatically and continues once the cause is fixed.",
  waiting: "Its events are being delivered.",
};

const named = ({tenant, from, to}) => ({tenant, from, to});
const buttons = (l) => l.actions.length > 0 && h("div.actions", l.actions.map((action) => repairButton(action, named(l))));

export const effects = {
  title: "Effects",
  live: true,
  top: (params) => [
    heading("Effects", "Events that have not been delivered yet. The events from one entity to another form a lane and are delivered in order."),
    filters("effects", "Filter", field("From", "from", params, {placeholder: "kind or kind/id"}), field("To", "to", params, {placeholder: "sink, kind or kind/id"}),
      field("Reason contains", "reason", params), field("Tenant", "tenant", params, {placeholder: "all"})),
  ],
  async body(params) {
    const {lanes, counts, more, cut, missed, pauses} = await get("lanes", params);
    const tab = (state, n) => h("a", {href: href("effects", {...params, state}), ariaCurrent: state === params.state ? "true" : null}, `${state === "waiting" ? "In transit" : capital(state ?? "all")} ${n}`);
    const all = (action, state) => counts[state] > 1 && (params.state ?? state) === state && repairButton(action, params, `${capital(action)} all ${state}`);
    return [
      concerns(pauses),
      missed && note("This list is not complete. ", missed.join("; ")),
      h("div.line.tools",
        h("nav", {ariaLabel: "States"}, tab(undefined, Object.values(counts).reduce((a, b) => a + b, 0)), Object.keys(meanings).map((state) => tab(state, counts[state] ?? 0))),
        h("div.actions", all("replay", "parked"), all("resume", "paused"))),
      table(["Lane", "State", "Events", "Why", ""], lanes.map((l) => [
        [link("lane", named(l), h("bdi", exact(l.from)), " → ", h("bdi", exact(l.to))), l.tenant !== caller.who.tenant && h("p.quiet", "Tenant ", l.tenant)],
        badge(l.state), l.waiting, l.reason, buttons(l),
      ]), "No matching lane has waiting events."),
      (more > 0 || cut) && note(cut ? "There are more lanes than were counted" : `${more} more are not shown`, ": narrow the filter."),
    ];
  },
};

export const lane = {
  title: "Lane",
  under: "effects",
  ofTenant: true,
  live: true,
  top: ({tenant, from = "", to = ""}) => heading([entityLink(tenant, from), " → ", entityLink(tenant, to)], `A lane of tenant ${tenant}`),
  async body(params) {
    const {lane, counts, rows, call, ledger, pauses} = await get("lane", params);
    return [
      concerns(pauses),
      h("div.card",
        h("div.line", h("p", badge(lane.state), " ", meanings[lane.state] ?? "No events are waiting in this lane."), buttons(lane)),
        facts({Why: lane.reason, Events: `${counts.numbered} emitted, ${lane.waiting} waiting, ${counts.skipped} skipped`})),
      call && section("External call", h("div.card", callFacts(call))),
      rows && section("Waiting events", rows.map((row) => eventCard(row, link("explain", {tenant: lane.tenant, entity: lane.from, event: row.event}, "Show trace"))),
        lane.waiting > rows.length && note(`${lane.waiting - rows.length} more wait behind these.`)),
      ledger.ended.length > 0 && section("Recently completed calls", table(["Row", "Outcome", "Answer", "When", "ID at the receiver"], ledger.ended.toReversed().map((c) =>
        [c.lane_sequence, badge(c.state.toLowerCase()), c.settled ? "settled by an operator" : c.reason || c.status || "", when(c.last_at), h("code", c.event_id)]))),
    ];
  },
};
