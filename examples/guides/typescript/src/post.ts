/** Sends one command over HTTP, without a client library. */
// [START post]
const response = await fetch("http://127.0.0.1:7401/v1/account/alice/Deposit", {
  method: "POST",
  headers: { "Idempotency-Key": "order-7" },
  body: JSON.stringify({ amount_minor: 500, currency: "EUR" }),
});
console.log("executed:", (await response.json()).executed);
// [END post]
