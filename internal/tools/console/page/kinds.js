// What the application does: a summary of all kinds, and a page for each.
import {caller, get} from "./api.js";
import {badge, h, heading, link, note, number, section, shortType, size, table} from "./parts.js";
import {duration, missing, plot, rangeLinks, rangeOf, rate, svg} from "./plots.js";
import {groups, percentile, perSecond, seriesOf, total, where} from "./series.js";

const usualRange = "15";
const rowsShown = 8;
const linesShown = 6;
const about = "The figures cover all tenants. A restart clears a node's part of them.";

const percent = (part, whole) => (part / whole).toLocaleString("en", {style: "percent", maximumSignificantDigits: 2});
const time = (list, share) => list.length > 0 && duration(Number(percentile(list, share).toPrecision(2)));
const most = (pairs, measure, n) => pairs.toSorted((a, b) => measure(b[1]) - measure(a[1])).slice(0, n);
const ended = (steps) => steps.filter((s) => s.outcome !== "undone" && s.outcome !== "failed");
const isKind = (name) => Object.hasOwn(caller.kinds, name);
const kindLink = (kind, minutes) => isKind(kind) ? link("kind", {kind, minutes}, kind) : kind;
const share = (list, outcome) => where(list, {outcome}).length > 0 && percent(total(where(list, {outcome})), total(list));
const destinations = (list, minutes) => groups(list, "outcome").map(([{outcome}], i) => [i > 0 && ", ", kindLink(outcome, minutes)]);

// reasons lists why messages or steps were not executed, the most frequent first.
function reasons(list, whole, n) {
  const others = groups(list.filter((s) => s.outcome !== "executed" && s.outcome !== "undone"), "outcome", "reason");
  return most(others, total, n).map(([{outcome, reason}, found]) =>
    h("p", outcome === "failed" ? link("failures", {}, badge(`${number(total(found))} failed`, "bad")) : [h("strong", percent(total(found), whole)), " ", reason || outcome]));
}

const callOutcomes = (attempts) => reasons(attempts, total(attempts), rowsShown);

// calls lists the attempts at a kind's calls by sink. A call that is repeated counts each time.
const calls = (find) => table(["Sink", "Attempts", "Succeeded", "Other outcomes"], groups(find("SINK_CALLS"), "name").map(([{name}, attempts]) =>
  [name, number(total(attempts)), number(total(where(attempts, {outcome: "executed"}))), callOutcomes(attempts)]));

function slowestSteps(find, minutes) {
  const steps = groups(find("STEP_TIMES", {outcome: "request"}), "kind", "name", "part");
  return table(["Kind", "Saga", "Step", "Requests to", "Median", "p99"], most(steps, (list) => percentile(list, 0.5), rowsShown).map(([step, times]) => [
    kindLink(step.kind, minutes), shortType(step.name), step.part, destinations(find("DESTINATIONS", step), minutes), time(times, 0.5), time(times, 0.99),
  ]));
}

// rejections leaves out a command that only passes on the rejection of one of its steps.
function rejections(find, minutes) {
  const steps = find("STEPS", {outcome: "rejected"});
  const messages = find("MESSAGES", {outcome: "rejected"}).filter(({kind, name, reason}) => where(steps, {kind, name, reason}).length === 0);
  const rows = most(groups([...steps, ...messages], "metric", "kind", "name", "part", "reason"), total, rowsShown);
  return table(["Kind", "Message", "Step", "Requests to", "Reason", "Count", "Share"], rows.map(([{metric, kind, name, part, reason}, found]) => [
    kindLink(kind, minutes), shortType(name), metric === "STEPS" && part, metric === "STEPS" && destinations(find("DESTINATIONS", {kind, name, part}), minutes),
    reason, number(total(found)), percent(total(found), total(ended(find(metric, {kind, name, part})))),
  ]));
}

const optional = (title, content) => content && section(title, content);

export const kinds = {
  title: "Kinds",
  live: true,
  top: (params) => [heading("Kinds", `What the application has done. ${about}`), rangeLinks("kinds", {}, rangeOf(params, usualRange))],
  async body(params) {
    const minutes = rangeOf(params, usualRange), {nodes} = (await get("application", {minutes})).metrics, find = seriesOf(nodes);
    const names = [...new Set([...Object.keys(caller.kinds), ...find("COMMITS").map((s) => s.kind)])];
    const busiest = names.sort().sort((a, b) => total(find("COMMITS", {kind: b})) - total(find("COMMITS", {kind: a})));
    return [
      missing(nodes, "figures"),
      optional("Slowest steps", slowestSteps(find, minutes)),
      optional("Most frequent rejections", rejections(find, minutes)),
      section("All kinds", table(["Kind", "Commands", "Rejected", "p99", "Events and timers", "Commits", "Written"], busiest.map((kind) => {
        const messages = find("MESSAGES", {kind}), commands = where(messages, {part: "command"});
        return [
          kindLink(kind, minutes), rate(perSecond(commands)), share(commands, "rejected"), time(find("COMMAND_TIMES", {kind}), 0.99),
          rate(perSecond(messages.filter((s) => s.part !== "command"))), rate(perSecond(find("COMMITS", {kind}))),
          size(Math.round(perSecond(find("COMMIT_BYTES", {kind})))) + "/s",
        ];
      }))),
      optional("Sinks", table(["Sink", "Calls", "Median", "p99", "Other outcomes"], groups(find("SINK_TIMES"), "kind").map(([{kind}, times]) =>
        [kind, rate(perSecond(times)), time(times, 0.5), time(times, 0.99), callOutcomes(find("SINK_CALLS", {name: kind}))]))),
    ];
  },
};

function commandPlots(find, nodes, minutes) {
  const count = Math.max(...nodes.map((n) => n.seconds.length)) - 1, spacing = 60 * minutes / count;
  const intervals = Array.from({length: count}, (_, i) => count - i).filter((i) => nodes.some((n) => n.seconds[i] > 0));
  const lines = (pairs, value) => most(pairs, total, linesShown).map(([{name, outcome, reason}, list]) => ({
    name: name?.split(".").at(-1) ?? (reason || outcome), points: intervals.map((i) => ({age: (i - 1) * spacing, value: value(list, i)})),
  }));
  const commands = find("MESSAGES", {part: "command"}), times = groups(find("COMMAND_TIMES"), "name");
  const latency = (title, share, floor) =>
    plot({title, about: "Until the outcome, including a saga's wait", format: duration, floor}, lines(times, (list, i) => percentile(list, share, i)), minutes, spacing);
  return commands.length > 0 && h("div.plots.compact.pairs",
    plot({title: "Rate", about: "Commands that got their outcome", format: rate, floor: 1}, lines(groups(commands, "name"), perSecond), minutes, spacing),
    plot({title: "Outcomes", about: "Executed, or the reason for a rejection", format: rate, floor: 1}, lines(groups(commands, "outcome", "reason"), perSecond), minutes, spacing),
    latency("Median latency", 0.5, 0.002), latency("99th percentile latency", 0.99, 0.01));
}

// ordered puts each step after those that lead to it, except in a loop. The most travelled path stays together.
function ordered(names, edges) {
  const seen = new Set(), order = [];
  const visit = (name) => {
    if (seen.has(name)) return;
    seen.add(name);
    edges.filter((e) => e.from === name).sort((a, b) => a.count - b.count).forEach((e) => visit(e.to));
    order.unshift(name);
  };
  // A step that nothing has reached yet, such as one that sagas wait for, comes last.
  const trees = ["start", ...names].map((name) => { visit(name); return order.splice(0); });
  return trees.flat().filter((name) => names.includes(name));
}

// arrows draws the arrows that pass one step's row. Those that skip a step run in tracks to the left of the dots.
function arrows(row, edges) {
  const dot = 58, y = 20, line = (x1, y1, x2, y2) => svg("line", {x1, y1, x2, y2});
  const direct = edges.filter((e) => e.to === e.from + 1), others = edges.filter((e) => e.to !== e.from + 1);
  return svg("svg", {"aria-hidden": true}, ...[
    direct.some((e) => e.from === row) ? [line(dot, y, dot, "100%")] : [],
    direct.some((e) => e.to === row) ? [line(dot, 0, dot, y - 12), svg("path", {d: `M${dot} ${y - 7}l-4 -7h8z`})] : [],
    others.map(({from, to}, i) => {
      const x = dot - 20 - 8 * (i % 5), top = Math.min(from, to), bottom = Math.max(from, to);
      const height = (end) => end === "from" ? y + 3 : y - 3;
      const [upper, lower] = from < to ? ["from", "to"] : ["to", "from"];
      return row < top || row > bottom ? [] : [
        line(x, row === top ? height(upper) : 0, x, row === bottom ? height(lower) : "100%"),
        row === from ? line(x, y + 3, dot, y + 3) : [],
        row === to ? [line(x, y - 3, dot - 12, y - 3), svg("path", {d: `M${dot - 7} ${y - 3}l-7 -4v8z`})] : [],
      ];
    }),
    svg("circle", {cx: dot, cy: y, r: 6}),
  ].flat(Infinity));
}

function bar(length) {
  const filled = h("span");
  filled.style.width = `${100 * length}%`;
  return h("div.share", {title: "Compared with the slowest step"}, filled);
}

const actions = {sleep: "Sleeps", wait: "Waits for a signal", finish: "Finishes", reject: "Rejects"};
const tones = {stuck: "bad", held: "bad", undoing: "warn", completed: "good", abandoned: "bad"};

function flow(find, kind, name, open, minutes) {
  const edges = groups(find("TRANSITIONS", {name}), "part", "outcome").map(([{part, outcome}, list]) => ({from: part, to: outcome, count: total(list)}));
  const named = [...find("STEPS", {name}), ...find("DESTINATIONS", {name})].map((s) => s.part);
  const steps = ordered([...new Set([...named, ...edges.flatMap((e) => [e.from, e.to]), ...open.map((g) => g.step)])].sort(), edges);
  const rows = edges.map((e) => ({from: steps.indexOf(e.from), to: steps.indexOf(e.to)}));
  const requestTime = (part) => percentile(find("STEP_TIMES", {name, part, outcome: "request"}), 0.5) || 0;
  const slowest = Math.max(...steps.map(requestTime));
  return h("div.flow", table(["", "Step", "Runs", "Median", "p99", "Not executed", "Undos", "Sagas here"], steps.map((part, row) => {
    const counts = find("STEPS", {name, part}), runs = total(ended(counts)), times = find("STEP_TIMES", {name, part}), to = find("DESTINATIONS", {name, part});
    const does = [to.length > 0 && ["Requests to ", destinations(to, minutes)], ...groups(times, "outcome").map(([{outcome}]) => actions[outcome])].filter(Boolean);
    return [
      arrows(row, rows), [h("strong", part), does.map((text) => h("p.quiet", text))], number(runs),
      [time(times, 0.5), requestTime(part) > 0 && bar(requestTime(part) / slowest)],
      time(times, 0.99), reasons(counts, runs, 3), where(counts, {outcome: "undone"}).length > 0 && number(total(where(counts, {outcome: "undone"}))),
      open.filter((g) => g.step === part).map(({state, count}) =>
        h("p", link("sagas", {entity: kind, command: name, state, step: part}, badge(`${number(count)} ${state}`, tones[state] ?? "plain")))),
    ];
  })));
}

function sagaSection(find, kind, name, open, minutes) {
  const times = find("SAGA_TIMES", {name});
  const summary = groups(times, "outcome").map(([{outcome}, list]) => h("span",
    link("sagas", {entity: kind, command: name, state: outcome}, badge(`${number(total(list))} ${outcome}`, tones[outcome] ?? "plain")),
    h("span.quiet", ` median ${time(list, 0.5)}, p99 ${time(list, 0.99)}`)));
  return section(["Saga ", shortType(name)], h("p.summary", summary), flow(find, kind, name, open.filter((g) => g.command === name), minutes));
}

export const kind = {
  title: "Kind",
  under: "kinds",
  live: true,
  top: (params) => [heading(`Kind ${params.kind ?? ""}`, about), rangeLinks("kind", {kind: params.kind}, rangeOf(params, usualRange))],
  async body(params) {
    if (!isKind(params.kind)) throw new Error("This node has no such kind.");
    const minutes = rangeOf(params, usualRange), {metrics: {nodes}, open, missed} = await get("application", {kind: params.kind, minutes}), find = seriesOf(nodes);
    const sagas = new Set([...[...find("STEPS"), ...find("DESTINATIONS")].map((s) => s.name), ...open.map((g) => g.command)].sort());
    return [
      missing(nodes, "figures"),
      missed && note("Not all open sagas were counted. ", missed.join("; ")),
      commandPlots(find, nodes, minutes),
      [...sagas].map((name) => sagaSection(find, params.kind, name, open, minutes)),
      optional("Calls to sinks", calls(find)),
      section("Messages", table(["Message", "Type", "Count", "Median", "p99", "Not executed"], groups(find("MESSAGES"), "part", "name").map(([{part, name}, list]) => {
        const times = part === "command" ? find("COMMAND_TIMES", {name}) : [];
        return [shortType(name), part, number(total(list)), time(times, 0.5), time(times, 0.99), reasons(list, total(list), rowsShown)];
      }), "No handler has run in this period.")),
    ];
  },
};
