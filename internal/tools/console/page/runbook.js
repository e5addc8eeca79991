// One entry of the manual's runbook. "make generate" copies that page to runbook.txt.
import {h, heading} from "./parts.js";

// inline draws the Markdown that the runbook uses. Its links lead into the manual, so they name their page.
const inline = (text) => text.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((part) => {
  const [, label, page, entry] = part.match(/^\[(.+)\]\(([^#]*)#?(.*)\)$/) ?? [];
  if (label && !page) return h("a", {href: "#/runbook?entry=" + entry}, inline(label));
  if (label) return [inline(label), h("span.quiet", ` (${page.startsWith("../") ? page.replace(/^(\.\.\/)+/, "") : "operate/" + page})`)];
  return part.startsWith("`") ? h("code", part.slice(1, -1)) : part.startsWith("**") ? h("strong", inline(part.slice(2, -2))) : part;
});

export const runbook = {
  title: "Runbook",
  under: "overview",
  top: () => heading("Runbook", "Names in parentheses are pages of Writ's manual."),
  async body({entry}) {
    const sections = (await (await fetch("runbook.txt")).text()).split(/^#+ /m).map((text) => text.split(/[\r\n]+/).filter(Boolean));
    const found = sections.find(([title]) => title?.toLowerCase().replaceAll(" ", "-") === entry);
    if (!found) throw new Error("This node's runbook has no such entry. It may run an older version than the node that reports the problem.");
    const [title, ...lines] = found;
    return h("div.card.runbook", h("h2", title), lines.map((line) => h("p", inline(line))));
  },
};
