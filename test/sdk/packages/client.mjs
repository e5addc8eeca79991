// Sends a command twice, in any runtime that has fetch. WRIT_URL names a node with the example kinds.
import { Client } from "writ";

const client = new Client({ nodes: [process.env.WRIT_URL], token: "an-open-node-ignores-it" }), id = crypto.randomUUID();
const deposit = (options) => client.submit("account", id, "Deposit", { amount_minor: 5n, currency: "EUR" }, options);
const { key } = await deposit(), { replayed } = await deposit({ key }), { version } = await client.read("account", id);
if (!replayed || version !== 1) throw new Error(`the retry was executed: version ${version}`);
