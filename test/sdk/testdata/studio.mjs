// A saga makes a long call that cannot be repeated, or pays within ten seconds.
import { App, sendHttp, str } from "writ";

const app = new App("typescript.v1");
const Told = app.message("Told", { text: str(1) });
const studio = app.kind("typescript", Told);
const render = studio.sink("typescript-render", Told, Told, { worker: { unknown: "park", timeout: "1h" } });
const pay = studio.sink("typescript-pay", Told, Told, { worker: { key_window: "24h" } });

const work = studio.saga(Told, Told);
const done = work.step("done", Told, (c, s, reply) => work.finish(Object.assign(s, reply)));
work.start((c, s, cmd) => {
  const [sink, seconds] = c.id.startsWith("film") ? [render, 3600] : [pay, 10];
  return work.replyNow(s, sink.call(c.id, cmd, { harmless: true }).next(done)).deadline(seconds * 1000);
});
work.onUndone((c, s, why) => void (s.text = why.reason));

async function askVendor(call) {
  const response = await sendHttp(`${process.env.VENDOR_URL}/typescript/${call.id}`, { signal: call.signal });
  return { text: call.unwanted.aborted ? "unwanted" : await response.text() };
}

render.function(askVendor);
pay.function(askVendor);
app.run();
