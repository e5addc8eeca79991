// The sources, and the records of one that need attention.
import {get} from "./api.js";
import {problemCells, repairButton} from "./repair.js";
import {badge, count, facts, failure, h, heading, link, number, section, table} from "./parts.js";

const stateOf = (s, faults) => s.stopped ? badge("stopped", "bad") : s.paused ? badge("paused") : s.intake?.failure || faults?.length ? badge("failing", "bad") : badge("ready");

export const sources = {
  title: "Sources",
  live: true,
  top: () => heading("Sources", "A source turns webhooks, Kafka records or PostgreSQL rows into commands."),
  async body() {
    return table(["Source", "State", "Type", "Target", "Commands", "Open problems"], (await get("sources")).map(({name, target, faults, status, error}) => [
      link("source", {source: name}, name), [status ? stateOf(status, faults) : badge("unknown"), [error, ...faults ?? []].map((text) => text && h("p.quiet", text))],
      status?.type, target, status && number(status.intake?.commands), status && number(status.intake?.list?.open),
    ]), "No source is defined.");
  },
};

export const source = {
  title: "Source",
  under: "sources",
  live: true,
  top: ({source = ""}) => heading(source, "A source. Its problems are records that had no effect, or whose outcome is unknown."),
  async body(params) {
    const {source, from} = params, {status, problems, only_open: onlyOpen, next_open: nextOpen} = await get("source", params);
    const {failure: fault, commands, ignored, duplicates, unreadable = 0, rejected = 0, positions = {}, list} = status.intake ?? {};
    const last = problems.at(-1)?.number;
    return [
      fault && failure(fault),
      h("div.card", (status.stopped || status.paused || fault) && h("div.line", stateOf(status), status.paused && repairButton("resume", {source})), facts({
        Type: status.type,
        Records: `${count(commands, "command")}, ${number(ignored)} ignored, ${count(duplicates, "duplicate")}`,
        Remaining: status.remaining_records !== undefined && count(status.remaining_records, "record"),
        "Not finished yet": status.held_webhooks > 0 && count(status.held_webhooks, "webhook"),
        Problems: `${number(list?.open)} open, ${number(list?.stored)} listed, ${number(list?.expired)} expired unresolved`,
        Positions: Object.keys(positions).length > 0 && Object.entries(positions).map(([stream, at]) => h("p", `${stream} is at ${at}`)),
      })),
      section(onlyOpen ? "Open problems" : "Problems",
        h("div.line.tools", h("nav", {ariaLabel: "Pages"}, (from || onlyOpen) && link("source", {source, latest: 1}, "Latest"),
          !onlyOpen && list?.open > 0 && link("source", {source, open: 1}, "Only the open ones"), nextOpen > 0 && link("source", {source, open: nextOpen}, "Newer"),
          from !== "1" && list?.stored > problems.length && link("source", {source, from: 1}, "From the oldest"),
          from && last < Number(unreadable) + Number(rejected) && link("source", {source, from: last + 1}, "Newer")),
        problems.some((p) => p.retryable && p.was !== "unknown") && repairButton("retry", {source, problems: problems.filter((p) => p.retryable).map((p) => p.number).join()}, "Retry all on this page")),
        table(["Problem", "Record", "Outcome", "Why", ""], problems.toReversed().map((p) =>
          [...problemCells(p), p.retryable && repairButton("retry", {source, problems: p.number})]), "No problem is listed.")),
    ];
  },
};
