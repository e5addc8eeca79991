// The TypeScript side of the benchmark "features". Its argument is worker, client, world, or runtime and a binary.
import { createInterface } from "node:readline";
import { App, Client, Runtime, World, gather, int, nested, str } from "../../../../sdk/typescript/dist/index.js";

const app = new App("writ.growth.v1");
const Item = app.message("Item", { name: str(1), count: int(2) });
const Box = app.message("Box", { done: int(1), next: int(2), label: str(3), items: nested(4, Item).repeated() });
const Tick = app.message("Tick", {}), Ping = app.message("Ping", {});
const boxes = app.kind("box", Box), items = boxes.table("items", Item), notes = boxes.journal("notes", Item);
const vendor = boxes.sink("vendor", Item, Item, { worker: { key_window: "24h" } });
boxes.index("by_label", "label");

const key = (number) => String(number).padStart(8, "0");
const numbers = (length) => Array.from({ length }, (_, i) => i);

function report(c, s) {
  if (c.id.includes("/")) c.emit(boxes, c.id.split("/")[0], Ping, {});
  else s.done++;
}

// Repeats an operation n times, and returns how often it has succeeded.
function operate(c, s, op, n) {
  const scattered = () => numbers(n).map((i) => key(i * 7919 % s.next));
  if (op === "scan") return items.range(c).take(n).toArray().length;
  if (op === "get_many") return items.getMany(c, scattered()).size;
  if (op === "get") return scattered().filter((each) => items.get(c, each)).length;
  const once = {
    put: (item) => items.put(c, key(s.next++), item),
    put_down: (item) => items.put(c, key(n - item.count), item),
    pop: () => items.delete(c, items.range(c).next().value[0]),
    append: (item) => notes.append(c, item),
    grow: (item) => s.items.push(item),
    label: () => (s.label = c.id),
    soon: () => c.setTimer(key(s.next++), Tick, {}, { afterMs: 1 }),
    later: () => c.setTimer(key(s.next++), Tick, {}, { afterMs: 1000 * 3600 * 1000 }),
    spread: (item) => c.emit(boxes, `${c.id}/${item.count}`, Ping, {}),
    stream: () => c.emit(boxes, `${c.id}/0`, Ping, {}),
    report: () => report(c, s),
    sink: (item) => vendor.emit(c, `${c.id}/${item.count}`, item),
    delete: () => c.delete(),
  }[op];
  for (const count of numbers(n)) once({ name: "item", count });
  return n;
}

const doIt = boxes.command(app.message("Do", { op: str(1), n: int(2) }), Item, (c, s, { op, n }) =>
  ({ count: op.split(" ").map((each) => operate(c, s, each, n)).at(-1) }));
const look = boxes.query(app.message("Look", { n: int(1) }), Item, (c, s, { n }) => ({ count: operate(c, s, "scan", n) }));
boxes.command(Tick, Item, (c, s) => {
  report(c, s);
  return {};
});
boxes.event(Ping, report);
vendor.function(async (call, item) => item);
vendor.onAnswer(report);

const saga = boxes.saga(app.message("Gather", { n: int(1) }), Item, { deadlineMs: 3600 * 1000 });
const gathered = saga.join("gathered", Item, (c, s, replies) => saga.finish({ count: replies.length }));
saga.start((c, s, { n }) => gather(numbers(n).map((i) => doIt.call(`${c.id}/${i}`, { op: "label", n: 1 }, { harmless: true })), gathered));

// Executes a Step of cases.py with a Client, a World or a Runtime, and returns its count.
async function run(target, { verb, id: pattern, op, n, times }) {
  const ids = numbers(times).map((i) => pattern.replace("#", i)), isClient = target instanceof Client;
  const [command, fields] = verb.startsWith("saga") ? [saga, { n }] : [doIt, { op, n }];
  if (isClient && (verb === "many" || verb === "sagas")) {
    return (await target.callMany(command, ids.map((id) => ({ id, fields })))).reduce((sum, reply) => sum + reply.count, 0);
  }
  if (verb === "settle" && !isClient) await target.advance(1000);
  const length = async (all) => (await Array.fromAsync(await all)).length;
  const select = (where) => length(isClient ? target.list(boxes, where) : target.ids(boxes, where));
  const once = {
    ask: async (id) => (await target.ask(look, id, { n })).count,
    get: async (id) => (await target.get(boxes, id)).items.length,
    settle: async (id) => (await target.get(boxes, id)).done,
    journal: (id) => length(target.journal(boxes, id, notes)),
    list: (prefix) => select({ prefix }),
    index: (value) => select({ index: "by_label", value }),
    watch: async (prefix) => {
      let found = 0;
      for await (const batch of target.watch(boxes, { existing: true })) {
        found += batch.entities.filter((entity) => entity.id.startsWith(prefix)).length;
        if (batch.caughtUp) return found;
      }
    },
    count: (prefix) => target.count(boxes, { prefix }),
  }[verb] ?? (async (id) => (await target.call(command, id, fields)).count);
  let total = 0;
  for (const id of ids) total += await once(id);
  return total;
}

const [role, binary] = process.argv.slice(2);
if (role === "worker") {
  await app.run();
} else {
  const target = role === "client" ? new Client({ token: process.env.WRIT_TOKEN, tls: process.env.WRIT_CA && { ca: process.env.WRIT_CA } })
    : role === "world" ? new World(app) : await Runtime.start(app, { binary });
  if (role !== "client") await target.answer(vendor, (item) => item);
  for await (const line of createInterface({ input: process.stdin })) console.log(String(await run(target, JSON.parse(line))));
}
