import { app, book, guests, offer } from "./tickets.js";
import { RejectedError, Runtime, exploreFailures } from "./writ/index.js";

async function noSeatIsSoldTwice(): Promise<void> {
  // Sink functions really run, so replace the external system with a fake when you add one.
  const runtime = await Runtime.start(app, { sinkFunctions: true });
  try {
    await runtime.call(offer, "hamlet", { seats: 3 });
    await runtime.call(book, "hamlet", { guest: "alice", seats: 2 }, { key: "order-1" });
    await runtime.call(book, "hamlet", { guest: "alice", seats: 2 }, { key: "order-1" }); // a retry has no effect
    const late = await runtime.call(book, "hamlet", { guest: "bob", seats: 2 }).catch((error: unknown) => error);
    if (!(late instanceof RejectedError && late.reason === "SOLD_OUT")) throw new Error("bob should get SOLD_OUT");
    await runtime.quiesce(); // all events have arrived
    if ((await runtime.get(guests, "alice")).tickets !== 2) throw new Error("alice should have two tickets");
  } finally {
    await runtime.close();
  }
}

// This crashes the node at each commit. When booking becomes a saga, it also fails each request.
function ticketsArriveThroughFailures(): Promise<number> {
  const setup = (runtime: Runtime) => runtime.call(offer, "hamlet", { seats: 3 });
  return exploreFailures(app, (runtime) => runtime.start(book, "hamlet", { guest: "alice", seats: 2 }), async (runtime) => {
    if ((await runtime.get(guests, "alice")).tickets !== 2) throw new Error("alice should have two tickets");
  }, { setup, mustFinish: true });
}

await noSeatIsSoldTwice();
await ticketsArriveThroughFailures();
console.log("ok");
