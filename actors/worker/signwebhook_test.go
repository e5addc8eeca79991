package worker_test

import (
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/worker"
)

// The values are those with which the libraries of Standard Webhooks test themselves.
func TestSignWebhook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
		<-time.After(time.Until(time.Unix(1614265330, 0)))
		h, err := worker.SignWebhook(secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", []byte(`{"test": 2432232314}`))
		if err != nil || h.Get("webhook-timestamp") != "1614265330" || h.Get("webhook-signature") != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" {
			t.Errorf("%v, %v", h, err)
		}
		if h, _ := worker.SignWebhook(secret, "a.b", nil); h.Get("webhook-id") != "a%2Eb" {
			t.Errorf("an id with a period: %v", h)
		}
		if _, err := worker.SignWebhook("hunter2", "a", nil); err == nil {
			t.Error("a password is taken for a secret")
		}
	})
}
