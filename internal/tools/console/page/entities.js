// The search for entities, and one entity with its history.
import {caller, get, may} from "./api.js";
import {journalsOf} from "./journals.js";
import {badge, check, choose, empty, entityLink, exact, facts, failure, field, filters, h, heading, hidden, link, nameOf, note, section, shortType, table, when} from "./parts.js";
import {sagaTable} from "./sagas.js";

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
      field("ID prefix", "prefix", params), indexes, hidden({tenant: params.tenant}), check("Include deleted", "deleted", params))];
  },
  async body(params) {
    const found = (await get("entities", params)).filter((page) => page.entities.length || page.next);
    if (!found.length) return empty(`No entity of tenant ${params.tenant} matches. IDs are matched by prefix and are case-sensitive.`);
    const [, named] = params.prefix?.match(/^([^/]+)\/./s) ?? [];
    const other = named && Object.hasOwn(caller.kinds, named) && note("These IDs begin with the text. As a kind and an ID, it means ", entityLink(params.tenant, params.prefix), ".");
    return [other, found.map(({kind, entities, next}) => section(kind,
      table(["Entity", "Version", "Content"], entities.map((e) =>
        [entityLink(params.tenant, kind + "/" + e.id), e.version, e.deleted ? badge("deleted") : h("code.brief", e.state)]), "Nothing on this page."),
      next && h("p.more", params.kind ? link("entities", {...params, page: next}, "Next page") : link("entities", {...params, kind}, `More of ${kind}`))))];
  },
};

export const entity = {
  title: "Entity",
  under: "entities",
  ofTenant: true,
  live: true,
  top(params) {
    const {tenant, entity = ""} = params, queries = caller.queries[entity.split("/")[0]];
    return [
      heading(exact(entity), [`Tenant ${tenant}`, may("view") && [" · ", link("explain", {tenant, entity}, "Explain this entity")]]),
      Array.isArray(queries) && queries.length > 0 && filters("entity", "Ask",
        hidden({tenant, entity}),
        choose("Query", "query", params, "None", queries), field("Its fields as JSON", "data", params, {placeholder: "{}"})),
    ];
  },
  async body({tenant, entity, query, data, table: opened, from}) {
    const {version, deleted, state, history, entries, next} = await get("entity", {tenant, entity, table: opened, from});
    const answer = query && await get("query", {tenant, entity, query, data}).then(
      (a) => section(`Answer at version ${a.version}`, h("div.card", h("pre", a.answer))), (error) => failure(error.message));
    if (!version && !history.commands.length) return empty("This entity has not received a command or an event yet. Check the ID and the tenant.");
    const forOperators = (view, params, text) => may("view") && link(view, {tenant, ...params}, text);
    const list = (title, name, columns, row) => history[name].length > 0 &&
      section(title, table(columns, history[name].map(row)), history.more.includes(name) && note("There are more than are shown."));
    const timers = history.timers.filter((t) => !/^writ\.(saga|ended|claim)\//.test(t.name));
    const sagas = may("view") && timers.length < history.timers.length &&
      await get("sagas", {tenant, entity}).then((found) => section("Sagas", sagaTable(found.sagas)), (error) => failure(error.message));
    history.timers = timers;
    const laneState = (l) => l.status !== "ACTIVE" ? l.status.toLowerCase() : l.waiting > 0 ? "waiting" : "confirmed";
    return [
      history.outgoing.filter((l) => l.status !== "ACTIVE").slice(0, 3).map((l) =>
        note(`Its lane to ${nameOf(l.entity)} is ${laneState(l)}. `, forOperators("lane", {from: entity, to: nameOf(l.entity)}, "See why"))),
      answer,
      section(`State at version ${version}`, h("div.card", deleted ? badge("deleted") : h("pre", state), facts(history.indexes))),
      sagas,
      journalsOf(entity).length > 0 && section("Journals", table(["Journal"], journalsOf(entity).map((journal) => [link("journal", {tenant, entity, journal}, journal)]))),
      list("Tables", "tables", ["Table"], (name) => [link("entity", {tenant, entity, table: name}, name)]),
      opened && section(`Table ${opened}`, table(["Key", "Value"], entries.map((e) => [e.key, h("code.brief", e.value)]), "It has no entries here."),
        next && h("p.more", link("entity", {tenant, entity, table: opened, from: next}, "Next page"))),
      list("Commands whose keys are remembered", "commands", ["When", "Command", "Key", "Outcome", "Version", ""], (c) => [
        when(c.accepted_at), shortType(c.type), c.key || `${c.key_bytes} (base64)`, outcome(c), c.version,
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

// A deferred reply that ended without a result is stored as a rejection, but its command may have taken effect.
function outcome({state, reason}) {
  const unfinished = reason === "REPLY_TIMEOUT" || reason === "REPLY_ABANDONED";
  return unfinished ? [badge("unknown"), ` ${reason}: it may have taken effect`] : [badge(state.toLowerCase()), " ", reason];
}
