/** A second app, which sends each customer's notices to that customer's URL. */
import { Notice } from "./billing.js";
import { App, Empty, Ignore, sendHttp, signWebhook, str } from "./writ/index.js";

export const app = new App("notify.v1");
const Endpoint = app.message("Endpoint", { url: str(1), secret: str(2) });
const Post = app.message("Post", { url: str(1), secret: str(2), body: str(3) });
const endpoints = app.kind("endpoint", Endpoint);

export const register = endpoints.command(Endpoint, Empty, (c, endpoint, cmd) => {
  Object.assign(endpoint, cmd);
});

// [START notify]
const hooks = endpoints.sink("hooks", Post, Empty, { worker: { key_window: "24h", receivers: "by_id", give_up_after: "12h" } });

endpoints.event(Notice, (c, { url, secret }, notice) => {
  if (!url) throw new Ignore();
  hooks.emit(c, c.id, { url, secret, body: JSON.stringify(notice) }, { deadline: new Date(c.time.getTime() + 24 * 3600 * 1000) });
});

hooks.function(async (call, { url, secret, body }) => {
  const headers = { "Content-Type": "application/json", ...(await signWebhook(secret, call.key, body)) };
  const response = await sendHttp(url, { method: "POST", headers, body, signal: call.signal });
  await response.body?.cancel();
  if (!response.ok) throw new Error(`${call.id} has answered ${response.status}`);
});
// [END notify]
