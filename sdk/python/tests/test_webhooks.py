import unittest
from unittest import mock

import writ

SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"


class SignWebhookTest(unittest.TestCase):
    def test_the_example_of_the_standard(self):
        with mock.patch("time.time", return_value=1614265330.5):
            headers = writ.sign_webhook(SECRET, "msg_p5jXN8AQM9LWM0D4loKWxJek", b'{"test": 2432232314}')
        self.assertEqual(headers["webhook-timestamp"], "1614265330")
        self.assertEqual(headers["webhook-signature"], "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=")

    def test_an_id_has_no_period(self):
        self.assertEqual(writ.sign_webhook(SECRET, "a.b", b"")["webhook-id"], "a%2Eb")

    def test_secrets(self):
        for secret in ("MDEyMzQ1Njc4OWFiY2RlZg==\n", "MDEyMzQ1Njc4OWFiY2RlZg"):
            self.assertIn("webhook-signature", writ.sign_webhook(secret, "a", b""))
        for secret in ("", "hunter2", "a long passphrase, which is no base64"):
            self.assertRaisesRegex(ValueError, "16 bytes in base64", writ.sign_webhook, secret, "a", b"")
