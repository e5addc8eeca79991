package timerqueue

import (
	"time"

	"writ/base/record"
)

// Before format 10, timelines and claims were stored among the timers. Their entities remove those, in a pass that waits
// while the other timers have a backlog.

func newFinishedPass() *pass {
	return &pass{task: "old_timelines", wants: byRole(record.TimerRole.Finished)}
}

// removeFinished begins that pass if it has work, at most once per second. It is repeated until it finds nothing.
func (t *Queue) removeFinished() {
	p := t.finished
	if t.sawFinished && !p.running && time.Since(p.began) >= retryTimer && t.main.backlog == nil && t.cfg.TimersHeld() == "" {
		t.sawFinished = false
		t.begin(p)
	}
}
