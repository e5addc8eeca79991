import { equal, ok, rejects } from "node:assert/strict";
import { test } from "node:test";
import { signWebhook } from "writ";

const SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

test("the example of the standard is signed", async (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: 1614265330500 });
  const text = '{"test": 2432232314}';
  for (const body of [text, new TextEncoder().encode(text)]) {
    const headers = await signWebhook(SECRET, "msg_p5jXN8AQM9LWM0D4loKWxJek", body);
    equal(headers["webhook-timestamp"], "1614265330");
    equal(headers["webhook-signature"], "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
  }
});

test("an id has no period", async () => {
  equal((await signWebhook(SECRET, "a.b", ""))["webhook-id"], "a%2Eb");
});

test("a secret is base64 of at least 16 bytes", async () => {
  for (const secret of ["MDEyMzQ1Njc4OWFiY2RlZg==\n", "MDEyMzQ1Njc4OWFiY2RlZg"]) ok(await signWebhook(secret, "a", ""));
  for (const secret of ["", "hunter2", "a long passphrase, which is no base64"]) await rejects(signWebhook(secret, "a", ""), /16 bytes in base64/);
});
