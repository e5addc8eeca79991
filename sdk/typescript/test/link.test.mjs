// The results of sink functions share their writes, but never wait for code of the program.
import { deepEqual } from "node:assert/strict";
import { PassThrough, Writable } from "node:stream";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Calls } from "../dist/calls.js";
import { Limits } from "../dist/limits.js";
import { Link, encodeFrame } from "../dist/link.js";

/** Returns a link, and the numbers of the frames in each of its writes. */
function recorded() {
  const writes = [], numberOf = ({ chunk }) => JSON.parse(chunk.subarray(8)).number;
  const output = new Writable({ writev: (chunks, done) => writes.push(chunks.map(numberOf)) && done() });
  return [new Link(new PassThrough(), output), writes];
}

test("posted frames leave together, in order, and within one turn", async () => {
  const [link, writes] = recorded();
  for (const [method, number] of [["post", 1], ["send", 2], ["post", 3], ["post", 4]]) link[method](encodeFrame({ number }));
  deepEqual(writes, [[1, 2]]);
  await nextTurn();
  deepEqual(writes, [[1, 2], [3, 4]]);
});

test("posted frames leave before a function begins on another link", () => {
  const [link, writes] = recorded(), [other] = recorded(), seen = [];
  link.post(encodeFrame({ number: 1 }));
  new Calls(() => new Promise(() => seen.push(...writes)), new Limits([])).begin(other, "n2", { number: 1, timeout: 0 }, true);
  deepEqual(seen, [[1]]);
});

test("a frame survives any division into chunks", async () => {
  const frame = { text: "é", tasks: [{ state: Uint8Array.of(1, 2), steps: [{ data: new Uint8Array() }, { data: Uint8Array.of(3) }] }] };
  const bytes = Buffer.concat([encodeFrame(frame), encodeFrame({})]);
  for (let at = 0; at < bytes.length; at++) {
    const input = new PassThrough(), link = new Link(input, input, bytes.subarray(0, at));
    input.write(bytes.subarray(at));
    deepEqual([await link.receive(), await link.receive()], [frame, {}]);
  }
});
