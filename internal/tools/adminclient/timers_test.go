package adminclient

import (
	"strings"
	"testing"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

func TestLateTimerSaysWhenItNeedsARetry(t *testing.T) {
	t.Parallel()
	for nextIn, want := range map[time.Duration]bool{5 * time.Minute: false, time.Hour: true} {
		timer := &recordv1.Timer{Due: 1, Next: int64(time.Hour + nextIn), Reason: "NOT_YET"}
		reason := TimerReason(&nodev1.TimerInfo{Problem: "late", Late: int64(time.Hour), Timer: timer})
		if strings.Contains(reason, "writ timers retry") != want {
			t.Errorf("with the next attempt in %v: %s", nextIn, reason)
		}
	}
}
