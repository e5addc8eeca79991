/** Calls the vendor that charges cards and ships parcels. VENDOR_URL names it. */
import { env } from "node:process";
import { NotYet, Reject, sendHttp } from "./writ/index.js";

export const vendor = {
  /** Books a charge, a refund or a parcel, once for each key. */
  async post(book: string, key: string, order: string, fields: object, signal: AbortSignal): Promise<{ id: string }> {
    const url = `${env.VENDOR_URL}/${book}?order=${encodeURIComponent(order)}`;
    const headers = { "Content-Type": "application/json", "Idempotency-Key": key };
    const response = await sendHttp(url, { method: "POST", headers, body: JSON.stringify(fields), signal });
    if (response.status === 402) throw new Reject((await response.json()).reason);
    if (response.status === 429) throw new NotYet(1000, "BUSY");
    // After any other failure, the money may have moved, so Writ repeats the call with the same key.
    if (!response.ok) throw new Error(`the vendor answered ${response.status}`);
    return { id: (await response.json()).id };
  },
};
