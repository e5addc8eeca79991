/** Charges a card with Stripe's library. */
import { env } from "node:process";
import Stripe from "stripe";
import { NoConnection, NotYet, Reject, sendHttp } from "writ";
import { Payment, Receipt, orders } from "./shop.js";

const url = new URL(String(env.STRIPE_URL));
const address = { host: url.hostname, port: url.port || 443, protocol: url.protocol === "http:" ? "http" : "https" } as const;

// [START recipe]
export const sink = orders.sink("payments", Payment, Receipt, { worker: { key_window: "24h" } });

const stripe = new Stripe(String(env.STRIPE_KEY), {
  ...address, // only for a test's own server
  maxNetworkRetries: 0,
  httpClient: Stripe.createFetchHttpClient(sendHttp), // the default client repeats even with retries off
  timeout: 25_000,
});

sink.function(async (call, { card, amount_minor }) => {
  try {
    const intent = await stripe.paymentIntents.create(
      { amount: amount_minor, currency: "eur", payment_method: card, confirm: true, off_session: true },
      { idempotencyKey: call.key },
    );
    return { id: intent.id };
  } catch (error) {
    if (error instanceof Stripe.errors.StripeCardError) throw new Reject("CARD_DECLINED");
    if (error instanceof Stripe.errors.StripeRateLimitError) throw new NotYet(2000, "RATE_LIMIT");
    const cause: unknown = error instanceof Stripe.errors.StripeConnectionError && error.detail;
    throw cause instanceof NoConnection ? cause : error;
  }
});
// [END recipe]
