// Checks that a worker logs the keys of unconfirmed results, also if their functions return after its stop.
import { deepStrictEqual } from "assert";
import { Calls } from "../dist/calls.js";
import { Limits } from "../dist/limits.js";

const logged = [];
console.error = (text) => logged.push(/for the key (\w+)/.exec(text)[1]);
const ends = new Map();
const calls = new Calls(({ key }) => new Promise((end) => ends.set(key, end)), new Limits([]));
const succeed = async (key) => ends.get(key)({ reply: new Uint8Array() });
const link = {};
for (const [number, key] of ["kept", "late"].entries()) calls.begin(link, "n1", { number, key, ticket: key, timeout: 0 }, true);
calls.detach(link);
succeed("kept").then(() => {
  calls.close();
  return succeed("late");
}).then(() => deepStrictEqual(logged, ["kept", "late"]));
