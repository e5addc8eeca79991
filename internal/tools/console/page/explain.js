// The way of a key or an event, as a picture. The node has walked it.
import {get} from "./api.js";
import {failureCards} from "./failures.js";
import {badge, count, empty, entityLink, field, filters, h, heading, hidden, href, nameOf, section, tone} from "./parts.js";
import {timeline} from "./sagas.js";

const roles = {command: "Command with the key", event: "Event", sink: "Sink", receiver: "External call, with the id"};
const unfoldedMost = 4;

const waits = (stop) => stop.from && stop.state !== "confirmed";
const atRest = (stop) => !waits(stop) && (stop.next ?? []).every(atRest);
const guessed = (stop) => stop.maybe || (stop.next ?? []).some(guessed);

const dated = (text) => text.split(/(\d{4}-\d\d-\d\dT[\d:.]{8,12}Z)/).map((part, i) => i % 2 ? h("time", part) : part);

const words = (text) => text.trimEnd().split("\n").map((line) => h(line.startsWith(" ") ? "p.further" : "p", dated(line)));

function draw(stop) {
  const next = (stop.next ?? []).toSorted((a, b) => atRest(a) - atRest(b));
  const folded = next.filter((s) => s.from && s.role !== "sink" && atRest(s)).slice(unfoldedMost);
  return h("li" + (stop.maybe ? ".maybe" : ""),
    h("div.via", stop.via),
    h("div.stop.card." + tone(stop.state),
      h("div.line", h("div", h("small", roles[stop.role]), h("strong", stop.entity ? entityLink(stop.entity.tenant, stop.name) : stop.name)), badge(stop.state)),
      stop.text && h("p.quiet", dated(stop.text)),
      waits(stop) && h("a.button", {href: href("lane", {tenant: stop.from.tenant, from: nameOf(stop.from), to: stop.name})}, "Open lane")),
    next.length > 0 && h("ul", next.filter((s) => !folded.includes(s)).map(draw)),
    folded.length > 0 && h("details", h("summary", `${count(folded.length, "more lane")}, all confirmed`), h("ul", folded.map(draw))));
}

export const explain = {
  title: "Explain",
  ofTenant: true,
  top: (params) => [
    heading("Explain", "What happened to a command or an event, and what it is waiting for."),
    filters("explain", "Show trace", field("Entity", "entity", params, {placeholder: "kind/id", required: true}),
      field("Idempotency key", "key", params), field("Or event number", "event", params), hidden({tenant: params.tenant})),
  ],
  async body(params) {
    if (!params.entity) return empty("Enter an entity. If you do not know the key, find the entity first: its page lists its commands.");
    const {way, text, failed: {failures}} = await get("explain", params);
    const trace = h("div.beside",
      section("Causal trace", h("ul.way", draw(way)),
        guessed(way) && h("p.quiet.more", "Dashed: events that name no command, but were accepted at the same time as this one.")),
      section("Explanation", h("div.card.words", {tabIndex: 0}, words(text))));
    return [failures.length > 0 && section("Recent failures", failureCards(failures)), way.sagas?.map(timeline), trace];
  },
};
