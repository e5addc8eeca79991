/** Signs requests by Standard Webhooks. */

function keyOf(secret: string): Uint8Array<ArrayBuffer> {
  try {
    const key = Uint8Array.fromBase64(secret.trim().replace(/^whsec_/, ""));
    if (key.length >= 16) return key;
  } catch {
    // The error below says what a secret is, and does not quote it.
  }
  throw new TypeError('a signing secret is at least 16 bytes in base64: make one with "openssl rand -base64 32"');
}

/**
 * Returns the three headers that sign a request by Standard Webhooks. The secret is base64, with or without whsec_ in front.
 * Pass the call's key as the id, so that the receiver can recognize a repetition, and send exactly this body. Sign each
 * attempt anew, because the headers include the time.
 */
export async function signWebhook(secret: string, id: string, body: string | Uint8Array<ArrayBuffer>): Promise<Record<string, string>> {
  const key = await crypto.subtle.importKey("raw", keyOf(secret), { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  const name = id.replaceAll(".", "%2E"); // periods separate the signed parts
  const now = String(Math.floor(Date.now() / 1000));
  const signature = await crypto.subtle.sign("HMAC", key, await new Blob([`${name}.${now}.`, body]).arrayBuffer());
  return { "webhook-id": name, "webhook-timestamp": now, "webhook-signature": `v1,${new Uint8Array(signature).toBase64()}` };
}
