// Why handlers, steps and sink functions have failed.
import {get} from "./api.js";
import {badge, count, empty, field, filters, h, heading, link, nameOf, note, shortType, when} from "./parts.js";

const unfoldedMost = 3;

function code({sink, step, handler}) {
  if (sink) return `The function of sink ${sink}`;
  return [step ? `Step ${step} of ` : "The handler of ", shortType(handler)];
}

export const failureCards = (list) => list.map((f, i) => h("div.card.more",
  h("p", h("strong", code(f)), " ", badge(count(f.count, "failure"), "bad")),
  h("p.quiet", "Last for ", link("explain", {tenant: f.entity.tenant, entity: nameOf(f.entity)}, nameOf(f.entity)),
    ` of tenant ${f.entity.tenant}, on node ${f.node}`, f.worker && ` in worker ${f.worker}`, " at ", when(f.last_at), f.count > 1 && [". First at ", when(f.first_at)], "."),
  h("pre", f.message),
  f.stack && h("details.more", {open: i < unfoldedMost}, h("summary", "Stack"), h("pre", f.stack))));

// failureNote asks only for the kinds, because each reading of the failures themselves is audited.
export async function failureNote() {
  const {kinds} = await get("failures", {kinds_only: true});
  return kinds.length > 0 && note(`Handlers or sink functions of ${kinds.join(", ")} have failed in the last hour. `, link("failures", {}, "Show failures"));
}

export const failures = {
  title: "Failures",
  top: (params) => [
    heading("Failures", "Why handlers, steps and sink functions have failed in the last hour, in all tenants. A restart clears a node's part."),
    filters("failures", "Refresh", field("Kind", "kind", params)),
  ],
  async body({kind}) {
    const {failures: list, missing_nodes: missing} = await get("failures", {kind});
    return [
      missing.length > 0 && note(`These nodes do not answer: ${missing.join(", ")}.`),
      list.length > 0 ? failureCards(list) : empty("No failure of your code is known. For the failed calls of a connector, see Effects."),
    ];
  },
};
