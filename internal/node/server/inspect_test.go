package server

import (
	"testing"
	"time"

	recordv1 "writ/proto/writ/record/v1"
)

// The key was accepted at log time 0, and its expiry was rounded up by two minutes.
func TestKeyAgeIsNotHiddenByAClientsClock(t *testing.T) {
	t.Parallel()
	const window = time.Hour
	for _, tt := range []struct{ ahead, age, atLeast, atMost time.Duration }{
		{0, time.Minute, time.Minute, 2 * time.Minute},
		{30 * time.Second, 30 * time.Minute, 30 * time.Minute, 31 * time.Minute},
		{10 * time.Minute, time.Minute, time.Minute, 2 * window},
		{10 * time.Minute, 30 * time.Minute, 30 * time.Minute, 2 * window},
	} {
		key := &recordv1.Key{AcceptedAt: int64(tt.ahead), ExpiresAt: int64(window + 2*time.Minute)}
		if got := time.Duration(keyAge(key, int64(tt.age), int64(tt.age), window)); got < tt.atLeast || got > tt.atMost {
			t.Errorf("%+v: the age is %v", tt, got)
		}
	}
}
