const { once } = require("node:events");
const { createServer } = require("node:http");
const { App, NoConnection, int, marshal, sendHttp, time } = require("writ");

test("a clone is a message", () => {
  const type = new App("a.v1").message("M", { at: time(1), sums: int(2).byInt() }), value = { at: new Date(5000), sums: new Map([[1, 2]]) };
  expect(marshal(type, structuredClone(value))).toEqual(marshal(type, value));
});

test("sendHttp", async () => {
  const vendor = createServer((_, response) => response.writeHead(201, { Connection: "close" }).end()).listen(0, "127.0.0.1");
  await once(vendor, "listening");
  const url = `http://127.0.0.1:${vendor.address().port}`;
  expect((await sendHttp(url, { method: "POST" })).status).toBe(201);
  await once(vendor.close(), "close");
  await expect(sendHttp(url, { method: "POST" })).rejects.toThrow(NoConnection);
});
