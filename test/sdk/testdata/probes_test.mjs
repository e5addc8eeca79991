// Checks how often a client that prefers leaders calls a node that does not answer.
import { ok } from "assert";
import { Leaders } from "./node_modules/writ/dist/leaders.js";

const leaders = new Leaders(2), hour = 3600000;
let now = 0, probes = 0;
performance.now = () => now;
for (; now < hour; now += 1000) {
  leaders.learn(0, 0, "n1 n2 default 1");
  probes += leaders.choose(0) || 0;
}
ok(probes > 5 && probes < 15, `${probes} probes`);
leaders.learn(1, 0, "n2 n2 default 1");
ok(leaders.choose(0) === 1 && leaders.choose(0) === 1);
leaders.avoid(1);
now += hour;
ok(leaders.choose(0) === undefined, "nobody has named the failed node since");
