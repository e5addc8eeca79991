// callMany retries only the commands that need it. A fetch plays the answers that a node gives only by chance.
import { deepStrictEqual as equal, match, ok, rejects } from "assert";
import { test } from "node:test";
import { App, BatchError, Client, int, str } from "writ";

const app = new App("batch.v1"), Use = app.message("Use", { n: int(1), note: str(2) });
const use = app.kind("meter", Use).command(Use, Use, (c, s, cmd) => cmd);

const refusal = (reason, executed = "no", more = {}) => ({ executed, reason, ...more });
const EXECUTED = { executed: "yes" }, NO_LINE = undefined;
const whole = (status, body) => () => Response.json(body, { status });
const oldNode = whole(404, refusal("INVALID", "no", { detail: "there is nothing at this path: …; GET /v1/openapi.json lists all calls" }));
const range = (count) => Array.from({ length: count }, (_, i) => i);
const uses = (count, note = "") => range(count).map((n) => ({ id: `m${n}`, fields: { n, note } }));
const execute = (lines) => lines.map(() => EXECUTED);

/** Returns the results, and the lines and headers of each request. rounds answer the first requests, and answer does the rest. */
async function send(items, rounds = [], { answer = execute, nodes = 1, signal, ...options } = {}) {
  const seen = [], headers = [];
  const fetch = async (_, init) => {
    const lines = init.body.trimEnd().split("\n").map((line) => JSON.parse(line)), round = rounds[seen.push(lines) - 1] ?? answer;
    headers.push(init.headers);
    const answers = Array.isArray(round) ? round : round(lines);
    if (answers instanceof Response) return answers;
    const bodies = lines.flatMap(({ id, key, command }, i) => (answers[i] ? [{ line: i + 1, id, key, reply: command, ...answers[i] }] : []));
    const bytes = new TextEncoder().encode(bodies.reverse().map((body) => `${JSON.stringify(body)}\n`).join(""));
    const pieces = range(Math.ceil(bytes.length / 1000)).map((i) => bytes.subarray(1000 * i, 1000 * (i + 1)));
    return new Response(ReadableStream.from(pieces), { headers: { "Content-Type": "application/x-ndjson", "Writ-Tenant": "a" } });
  };
  const client = new Client({ nodes: range(nodes).map((n) => `http://127.0.0.1:1/${n}`), fetch, ...options });
  let error;
  const results = await client.callMany(use, items, { signal }).catch((thrown) => {
    if (!(thrown instanceof BatchError)) throw Object.assign(thrown, { seen });
    return (error = thrown).results;
  });
  const names = results.map((result) => (result instanceof Error ? `${result.name} ${result.reason}`.trim() : result.n));
  return { results, names, error, seen, headers, sizes: seen.map((lines) => lines.length) };
}

test("a long input is split and keeps its order", async () => {
  const { names, sizes } = await send(uses(2500).values());
  equal([names, sizes], [range(2500), [1000, 1000, 500]]);
  equal((await send(uses(3, "x".repeat(200_000)))).sizes, [1, 1, 1]);
  equal((await send([])).sizes, []);
});

test("items have the arguments of call", async () => {
  const issuedAt = new Date("2027-01-05"), shared = { kind: "meter", issued_at: "2027-01-05T00:00:00.000Z" };
  const { seen } = await send([{ id: '"é', fields: { n: 1 }, key: "k", issuedAt, ifVersion: 0 }, { id: "b", fields: { n: "five" }, key: "l", issuedAt }]);
  equal(seen, [[
    { ...shared, id: '"é', key: "k", if_version: "0", encoding: "protobuf", command: { "@type": "batch.v1.Use", value: "CAE=" } },
    { ...shared, id: "b", key: "l", command: { "@type": "batch.v1.Use", n: "five" } },
  ]]);
});

test("bad input sends nothing", async () => {
  for (const bad of [["a", {}], { id: "a" }, { id: "", fields: {} }, { id: "a", fields: {}, key: 5 }, { id: "a", fields: {}, issuedAt: new Date(NaN) }]) {
    await rejects(send([...uses(1500), bad]), { message: /item 1500/, seen: [] });
  }
  const [item] = uses(1);
  await rejects(send(Iterator.from({ next: () => ({ value: item, done: false }) })), { message: /endless/, seen: [] });
});

test("only commands without an outcome are repeated, unchanged", async () => {
  const { names, results, seen, error } = await send(uses(5), [[EXECUTED, NO_LINE, refusal("NOT_EXECUTED"), refusal("FULL", "no", { rejected: true }), refusal("INVALID")]]);
  equal(names, [0, 1, 2, "RejectedError FULL", "NotExecutedError INVALID"]);
  equal(seen.slice(1), [seen[0].slice(1, 3)]);
  equal([[...error.errors.keys()], results[4].key, results[4].issuedAt.toISOString()], [[3, 4], seen[0][4].key, seen[0][4].issued_at]);
});

test("doubt is each command's own", async () => {
  for (const second of [Array(3).fill(refusal("DENIED")), whole(403, refusal("DENIED"))]) {
    const { names } = await send(uses(3), [[NO_LINE, refusal("OUTCOME_UNKNOWN", "unknown"), refusal("NOT_EXECUTED")], second]);
    equal(names, ["OutcomeUnknownError DENIED", "OutcomeUnknownError DENIED", "NotExecutedError DENIED"]);
  }
});

test("an answer that is not the command's is not believed", async () => {
  for (const wrong of [[{ ...EXECUTED, key: "other" }], [{ ...EXECUTED, line: 2 }], [{ executed: "no" }], whole(200, EXECUTED)]) {
    equal((await send(uses(1), [wrong, [refusal("INVALID")]])).results[0].name, "OutcomeUnknownError");
  }
  equal((await send(uses(2), [[{ ...EXECUTED, reply: { n: "x" } }, EXECUTED]])).names, ["OutcomeUnknownError UNREADABLE_REPLY", 1]);
});

test("each command waits for its own delay", async () => {
  const began = performance.now(), notYet = (retry_after) => refusal("NOT_YET", "no", { retry_after });
  const { names, seen } = await send(uses(3), [[notYet(2), notYet(), notYet(100)]]);
  equal(names, [0, 1, "NotExecutedError NOT_YET"]);
  ok(performance.now() - began > 1900);
  equal(seen.slice(1).map((lines) => lines.map(({ id }) => id)), [["m1"], ["m0"]]);
});

test("each retry after overload takes a token", async (t) => {
  t.mock.method(performance, "now", () => 0); // no tokens come back with time
  const overloaded = (lines) => lines.map(() => refusal("OVERLOADED"));
  const { names, sizes } = await send(uses(350), [overloaded]);
  equal([names, sizes], [range(350), [350, 100, 100, 100, 50]]);
  const stop = new AbortController();
  const stuck = await send(uses(1500), [overloaded, (lines) => (setTimeout(() => stop.abort(), 200), overloaded(lines))], { signal: stop.signal });
  equal([stuck.sizes, stuck.names[0], stuck.results.at(-1).name, stuck.results.at(-1).attempts], [[1000, 100], "NotExecutedError OVERLOADED", "NotExecutedError", 0]);
});

test("a request that is too large is halved", async () => {
  const answer = (lines) => (JSON.stringify(lines).length > 2000 ? new Response("a proxy's page", { status: 413 }) : execute(lines));
  equal((await send([...uses(1, "x".repeat(2000)), ...uses(30)], [], { answer })).names, ["NotExecutedError TOO_LARGE", ...range(30)]);
});

test("a node without the route is passed over", async () => {
  equal((await send(uses(1), [oldNode], { nodes: 2 })).names, [0]);
  const { names, error } = await send(uses(1), [oldNode, oldNode], { nodes: 2 });
  equal(names, ["NotExecutedError NOT_EXECUTED"]);
  match(error.message, /upgrade all nodes/);
});

test("a token that ends within a request is renewed", async () => {
  let token = "first";
  const ended = refusal("UNAUTHENTICATED"), refuse = () => ((token = "second"), whole(401, ended)());
  const { names, headers } = await send(uses(2), [[EXECUTED, ended], refuse], { token: () => token });
  equal([names, headers.at(-1).Authorization], [[0, 1], "Bearer second"]);
});

test("commands in doubt stay in their tenant", async () => {
  const moved = refusal("DENIED", "unknown", { metadata: { tenant: "b", expected_tenant: "a" } });
  const { names, headers } = await send(uses(1), [[NO_LINE], whole(403, moved)], { token: "t" });
  equal([names, headers[1]["Writ-Expected-Tenant"]], [["OutcomeUnknownError DENIED"], "a"]);
});
