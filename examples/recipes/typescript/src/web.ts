/** The routes of the company's HTTP API. Each gets the client, so that a test can pass another. */
import { customers, use } from "./billing.js";
import type { Client } from "./writ/index.js";

// [START stream]
interface UsageEvent { id: string; at: string; customer: string; units: number }

export async function postUsage(client: Client, request: Request): Promise<Response> {
  const events: UsageEvent[] = await request.json();
  await client.callMany(use, events.map(({ id, at, customer, units }) => ({ id: customer, fields: { units }, key: id, issuedAt: new Date(at) })));
  return new Response(null, { status: 204 });
}
// [END stream]

// [START find]
export async function getCustomer(client: Client, id: string): Promise<Response> {
  const found = await client.find(customers, id);
  return found ? Response.json(found) : new Response(null, { status: 404 });
}
// [END find]
