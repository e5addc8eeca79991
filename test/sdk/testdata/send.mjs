// Sends the request in each line of the input as a sink function would, and prints the outcome.
import { stdin, stdout } from "node:process";
import { createInterface } from "node:readline";
import { NotYet, sendHttp } from "writ";

async function send({ url, method, headers, body }) {
  const response = await sendHttp(url, { method, headers, body: body || undefined });
  await response.arrayBuffer();
  if (response.status === 429) throw new NotYet(1000, "BUSY");
  if (!response.ok) throw new Error(`status ${response.status}`);
  return "taken";
}

createInterface({ input: stdin }).on("line", async (line) => {
  const outcome = await send(JSON.parse(line)).catch((error) => (error instanceof NotYet ? "unsent" : "unknown"));
  stdout.write(`${outcome}\n`);
});
