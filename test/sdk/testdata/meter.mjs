// A worker with a schedule and a handler that never returns. With the argument "client", it calls that worker.
import { deepStrictEqual as equal, rejects } from "assert";
import { App, Client, Empty, WritError, bigint, bytes, choice, int, nested, str, time } from "writ";

const app = new App("meter.v1");
const Reading = app.message("Reading", {
  large_number: bigint(1),
  unit: choice(2, app.enum("Unit", { NONE: 0, WATT: 1 })),
  rawBytes: bytes(3),
  at: time(4),
  parts: int(5).byString(),
  limit: int(6).optional(),
});
const Meter = app.message("Meter", { last: nested(1, Reading), ticked: str(2) });
const Tick = app.message("Tick", { text: str(1) });
const meter = app.kind("meter", Meter);
meter.schedule("clock", "often", Tick, { text: "tick" }, { everyMs: 1000, catchUp: "once", tenants: ["shop é"] });
meter.schedule("clock", "yearly", Tick, { text: "tick" }, { cron: "0 3 1 1 *", zone: "Europe/Berlin", catchUp: "skip" });

const readings = meter.journal("readings", Reading);
const record = meter.command(Reading, Meter, (c, s, reading) => (readings.append(c, reading), Object.assign(s, { last: reading })));
const last = meter.query(app.message("Last", {}), Reading, (_, s) => s.last);
meter.command(Tick, Empty, (c, s, { text }) => {
  s.ticked = `${text} ${c.caller.timer}`;
  return {};
}, { private: true });
const spin = meter.command(app.message("Spin", {}), Empty, () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));

async function check() {
  const client = new Client({ nodes: [process.env.WRIT_URL], token: process.env.WRIT_TOKEN });
  const full = { large_number: BigInt("4611686018427387905"), unit: "WATT", rawBytes: Uint8Array.of(255, 254), at: new Date(1e12), parts: new Map([["a", -1]]), limit: 0 };
  equal(await client.get(meter, "a"), Meter.create());
  for (const reading of [full, Reading.create()]) {
    equal(await client.call(record, "a", reading), { last: reading, ticked: "" });
    equal(await client.ask(last, "a", {}), reading);
    equal(await client.get(meter, "a"), { last: reading, ticked: "" });
  }
  const follow = async (options) => {
    const entries = [];
    for await (const entry of client.journalEntries(meter, "a", readings, options)) entries.push(entry);
    return entries;
  };
  const [first, second] = await follow({ pageSize: 1 });
  equal([first.event, first.sequence, second.version], [full, 1, 2]);
  equal([await follow({ cursor: first.cursor }), await follow({ fromSequence: 2 })], [[second], [second]]);
  equal((await client.journalPage(meter, "a", readings, { pageSize: 1 })).more, true);
  const { cursor, ...end } = await client.journalPage(meter, "a", readings, { cursor: second.cursor });
  equal(end, { entries: [], first: 1, last: 2, more: false });
  await client.call(record, "a", full);
  equal((await follow({ cursor })).map(({ sequence }) => sequence), [3]);
  // Storing a schedule makes a version too.
  for (let minVersion = 1; !(await client.get(meter, "clock")).ticked; minVersion++) await client.read("meter", "clock", { minVersion });
  equal((await client.get(meter, "clock")).ticked, "tick writ.schedule/often");
  await rejects(client.call(spin, "stuck", {}), { reason: "HANDLER_PANIC" });
  equal(await client.call(record, "stuck", full), { last: full, ticked: "" });
  await rejects(client.call(spin, "blocked", {}, { timeoutMs: 3000 }), WritError);
}

if (process.argv[2] === "client") check();
else app.run();
