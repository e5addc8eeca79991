package timerqueue

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStepIsChargedForLargeStatesButNotForSlowHandlers(t *testing.T) {
	const firing = 10 * time.Millisecond
	for stateBytes, want := range map[int]time.Duration{0: maxWaitPerTimer, 1 << 20: firing} {
		synctest.Test(t, func(t *testing.T) {
			b := &backlog{}
			(&step{of: b}).add()(stateBytes)
			s := &step{of: b, began: time.Now(), ended: make(chan struct{}, 1)}
			ended := s.add()
			time.AfterFunc(firing, func() { ended(stateBytes) })
			if took := s.await().Took; took != want {
				t.Errorf("a step with states of %d bytes is charged %v, want %v", stateBytes, took, want)
			}
		})
	}
}
