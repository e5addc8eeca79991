// Makes one call with the TypeScript client, and prints each result as a line of JSON.
import { App, BatchError, Client, WritError, int, str } from "writ";

const money = (name) => new App("writ.account.v1").message(name, { amount_minor: int(1), currency: str(2) });
const Balance = money("Balance");

function many(client, { id, name, key, count }) {
  const items = Array.from({ length: count }, (_, i) => ({ id: `${id}${i % 7}`, fields: { amount_minor: i + 1, currency: "EUR" }, key: key && `${key}${name}${i}` }));
  return client.callMany({ kind: "account", message: money(name), reply: Balance }, items);
}

/** Never ends. Each round has single calls and a batch, all to new accounts. */
async function* rounds(client, id) {
  for (let n = 0; ; n++) {
    for (let i = 0; i < 7; i++) await client.submit("account", `${id}${n}/${"x".repeat(9 * i)}`, "Deposit", { amount_minor: 1, currency: "EUR" });
    yield many(client, { id: `${id}${n}-`, name: "Deposit", count: 14 });
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

function show(result) {
  if (Array.isArray(result)) return { entities: result.map(show) };
  if (result.currency !== undefined) return { value: { amount_minor: String(result.amount_minor) } };
  if (result instanceof BatchError) return { error: result.name, reason: result.reason, ...show(result.results) };
  if (result instanceof Error) {
    const { reason, replayed, key, attempts, metadata } = result;
    return { error: result instanceof WritError ? result.name : "BadInput", reason, replayed, key, attempts, metadata };
  }
  if (typeof result === "number") return { count: result };
  if (result.executed) return { ...show(result.error || result.outcome || {}), state: result.state, executed: result.executed };
  if (result.entities) return { entities: result.entities.map(show), cursor: result.cursor };
  if (result.id) return { id: result.id, value: result.state };
  return "reply" in result ? { ...result, value: result.reply } : result;
}

const emit = (result) => console.log(JSON.stringify(show(result)));

async function main(c) {
  const { nodes, token, tenant, kind, id, name, fields, key, prefix, index, value, cursor } = c;
  const client = new Client({ nodes, token, tenant, timeoutMs: 1000 * (c.timeout || 60) });
  const issuedAt = c.issued_at && new Date(1000 * c.issued_at);
  const result = {
    submit: () => client.submit(kind, id, name, fields, { key, issuedAt, ifVersion: c.if_version }),
    many: () => many(client, c),
    rounds: () => rounds(client, id),
    exists: async () => ({ exists: (await client.read(kind, id)).exists }),
    find: async () => ({ exists: (await client.find({ name: "account", state: Balance }, id)) !== undefined }),
    outcome: () => client.outcome(kind, id, name, key),
    cancel: () => client.cancel(kind, id, name, key),
    read: () => client.read(kind, id),
    query: () => client.query(kind, id, name, fields),
    count: () => client.count(kind, { prefix, index, value }),
    list: () => client.list(kind, { prefix, index, value, pageSize: 2 }),
    watch: () => client.watch(kind, { id, cursor, existing: true }),
  }[c.op]();
  if (result instanceof Promise) return emit(await result);
  for await (const item of result) emit(item);
}

// Numbers of 16 digits or more become bigints.
const call = process.argv[2].replace(/:(\d{16,})/g, ':"bigint $1"');
main(JSON.parse(call, (_, v) => (/^bigint /.test(v) ? BigInt(v.slice("bigint ".length)) : v))).catch(emit);
