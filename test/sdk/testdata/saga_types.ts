/** Mistakes in sagas that tsc must find. It reports each expectation that no error follows. */
import { App, Context, Empty, Next, gather, int, sleep, str, wait } from "./writ/index.js";

const app = new App("types.v1");
const Count = app.message("Count", { n: int(1).required() }), Receipt = app.message("Receipt", { id: str(1) });
const kind = app.kind("box", Count), saga = kind.saga(Receipt, Count);
const take = kind.command(Count, Count, (_, s) => s), vendor = kind.sink("vendor", Count, Receipt);
const finish = () => saga.finish({ n: 1 });
const paid = saga.step("paid", Receipt, finish), refund = saga.undo("refund", Receipt, () => undefined);
const counted = saga.join("counted", Count, finish), mixed = saga.join("mixed", [Count, Receipt], finish);
const loop = saga.step("loop", Empty, (): Next => sleep(1, loop));

export function mistakes(c: Context): void {
  const taking = take.call("a", { n: 1 }), paying = vendor.call("a", {}, { undo: refund });
  paying.next(paid);
  gather([taking, paying], mixed);
  // @ts-expect-error: a required field is missing
  take.call("a", {});
  // @ts-expect-error: the undo is for another reply
  take.call("a", { n: 1 }, { undo: refund });
  // @ts-expect-error: the step is for another reply
  taking.next(paid);
  // @ts-expect-error: a join gets a list
  taking.next(counted);
  // @ts-expect-error: the join lacks one of the replies
  gather([taking, paying], counted);
  // @ts-expect-error: a sleep has no reply
  sleep(1, paid);
  // @ts-expect-error: a step is no recovery
  wait(paid).otherwise(paid);
  // @ts-expect-error: the signal is another message
  paid.signal(c, { n: 1 });
  // @ts-expect-error: the reply is another message
  saga.finish({ id: "" });
  // @ts-expect-error: the request lacks its next step
  saga.start(() => taking);
}
