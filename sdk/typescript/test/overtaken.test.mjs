// A call can arrive after its takeover, which another node has sent on another connection. It must not run.
import { deepStrictEqual } from "assert";
import { Calls } from "../dist/calls.js";
import { Limits } from "../dist/limits.js";

const started = [], sent = [];
const calls = new Calls(({ key }) => new Promise(() => started.push(key)), new Limits([]));
const send = (frame) => sent.push(JSON.parse(Buffer.from(frame).subarray(8)).type), link = { send, post: send };
calls.claim(link, { number: 1, ticket: "overtaken", fence: 1 });
for (const [i, key] of ["overtaken", "other"].entries()) calls.begin(link, "n1", { number: i + 2, key, ticket: key, timeout: 0 }, true);
deepStrictEqual({ started, sent }, { started: ["other"], sent: ["gone", "return"] });
