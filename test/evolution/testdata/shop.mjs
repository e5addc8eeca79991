// An app that runs with the library of version 0.5.0 too, in the directory that its argument names.
const { App, Empty, int, time } = await import(`${process.argv[2]}/index.js`);

const app = new App("shop");
const Order = app.message("Order", { total: int(1).required(), due: time(2) });
const orders = app.kind("order", Order, { purgeDeleted: false });
orders.sink("mail", Order, Empty, { http: { url: "http://127.0.0.1", timeout: "5s" } });
orders.index("total");
orders.command(Order, Order, (_, order, command) => Object.assign(order, command));
await app.run();
