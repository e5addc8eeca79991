/** The load and the check for "writ chaos": chaos.js load, or chaos.js check. */
import { book, guests, offer, shows } from "./tickets.js";
import { Client } from "./writ/index.js";

declare const process: { argv: string[]; env: { WRIT_URL: string } };

const names = Array.from({ length: 20 }, (_, n) => String(n)); // of the shows, and of the guests
const client = new Client({ nodes: process.env.WRIT_URL.split(",") });

async function load() {
  const unsold = names.values();
  const sell = async () => {
    for (const show of unsold) {
      await client.call(offer, show, { seats: names.length }, { key: "stalls" });
      for (const guest of names) await client.call(book, show, { guest, seats: 1 }, { key: guest });
    }
  };
  await Promise.all([sell(), sell(), sell(), sell()]);
}

async function check() {
  for (const name of names) {
    const { free } = await client.get(shows, name);
    const { tickets } = await client.get(guests, name);
    if (free !== 0) throw new Error(`show ${name} has ${free} free seats`);
    if (tickets !== names.length) throw new Error(`guest ${name} has ${tickets} tickets`);
  }
}

await (process.argv[2] === "load" ? load() : check());
