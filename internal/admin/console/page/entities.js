// The search for entities, and one entity with its history.
import {caller, get, may} from "./api.js";
import {badge, choose, empty, entityLink, facts, field, filters, h, heading, link, nameOf, note, section, table, when} from "./parts.js";

export const entities = {
  title: "Entities",
  forClients: true,
  ofTenant: true,
  top(params) {
    const indexes = h("div.fields");
    const offer = (kind) => indexes.replaceChildren(...Array.isArray(caller.kinds[kind]) && caller.kinds[kind].length
      ? [choose("Index", "index", params, "None", caller.kinds[kind]), field("Value", "value", params)] : []);
    offer(params.kind);
    return [heading("Entities"), filters("entities", "Search",
      choose("Kind", "kind", params, "All kinds", Object.keys(caller.kinds), {onchange: (event) => offer(event.target.value)}),
      field("ID prefix", "prefix", params), indexes, field("Tenant", "tenant", params),
      h("label.check", h("input", {type: "checkbox", name: "deleted", checked: !!params.deleted}), "Include deleted"))];
  },
  async body(params) {
    const found = (await get("entities", params)).filter((page) => page.entities.length || page.next);
    if (!found.length) return empty(`No entity of tenant ${params.tenant} matches. IDs are matched by prefix and are case-sensitive.`);
    return found.map(({kind, entities, next}) => section(kind,
      table(["Entity", "Version", "Content"], entities.map((e) =>
        [entityLink(params.tenant, kind + "/" + e.id), e.version, e.deleted ? badge("deleted") : h("code.brief", e.state)]), "Nothing on this page."),
      next && h("p.more", params.kind ? link("entities", {...params, page: next}, "Next page") : link("entities", {...params, kind}, `More of ${kind}`))));
  },
};

export const entity = {
  title: "Entity",
  under: "entities",
  ofTenant: true,
  live: true,
  top: (params) => heading(params.entity, [`Tenant ${params.tenant}`, may("view") && [" · ", link("explain", params, "Explain this entity")]]),
  async body({tenant, entity}) {
    const {version, deleted, state, history} = await get("entity", {tenant, entity});
    if (!version && !history.commands.length) return empty("This entity has not received a command or an event yet. Check the ID and the tenant.");
    const forOperators = (view, params, text) => may("view") && link(view, {tenant, ...params}, text);
    const list = (title, name, columns, row) => history[name].length > 0 &&
      section(title, table(columns, history[name].map(row)), history.more.includes(name) && note("There are more than are shown."));
    const laneState = (l) => l.status !== "ACTIVE" ? l.status.toLowerCase() : l.waiting > 0 ? "waiting" : "confirmed";
    return [
      history.outgoing.filter((l) => l.status !== "ACTIVE").slice(0, 3).map((l) =>
        note(`Its lane to ${nameOf(l.entity)} is ${laneState(l)}. `, forOperators("lane", {from: entity, to: nameOf(l.entity)}, "See why"))),
      section(`State at version ${version}`, h("div.card", deleted ? badge("deleted") : h("pre", state), facts(history.indexes))),
      list("Commands whose keys are remembered", "commands", ["When", "Command", "Key", "Outcome", "Version", ""], (c) => [
        when(c.accepted_at), c.type, c.key || `${c.key_bytes} (base64)`, [badge(c.state.toLowerCase()), " ", c.reason], c.version,
        c.key && forOperators("explain", {entity, key: c.key, command: c.type}, "Show trace")]),
      history.commands_sampled && note("This entity has too many keys to scan: recent commands may be missing here."),
      list("Outgoing events", "outgoing", ["To", "State", "Emitted", "Waiting", ""], (l) => [
        entityLink(tenant, nameOf(l.entity)), badge(laneState(l)), l.events, l.waiting,
        forOperators("lane", {from: entity, to: nameOf(l.entity)}, "Open lane")]),
      list("Incoming events", "incoming", ["From", "Applied"], (l) => [entityLink(tenant, nameOf(l.entity)), l.events]),
      h("p.more", forOperators("effects", {to: entity}, "Find undelivered events to this entity")),
      list("Timers", "timers", ["Timer", "Message", "Due", "Every", "State"], (t) => [t.name, t.type, when(t.due), t.every, badge(t.parked ? "parked" : "set")]),
    ];
  },
};
