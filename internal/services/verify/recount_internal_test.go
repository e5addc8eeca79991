package verify

import (
	"testing"
	"time"
)

func TestRecountFollowsTheScrubOfAChangedReplica(t *testing.T) {
	t.Parallel()
	opened := time.Now()
	c := &recount{covered: opened.Add(startupPeriod)}
	expect := func(why string, want bool, content string, scrubbed, now time.Duration) {
		t.Helper()
		if got := c.due(content, opened.Add(scrubbed), opened.Add(now)); got != want {
			t.Errorf("%s: due is %v", why, got)
		}
	}
	expect("the scrub after a start", false, "a", time.Minute, 5*time.Hour)
	expect("the second scrub", true, "a", 6*time.Hour, 6*time.Hour)
	expect("a recount that has failed", true, "a", 6*time.Hour, 7*time.Hour)

	c = &recount{covered: opened.Add(7 * time.Hour), content: "a", finished: opened.Add(7 * time.Hour), took: time.Minute}
	expect("a change between two scrubs", false, "b", 6*time.Hour, 8*time.Hour)
	expect("a scrub without a change", false, "a", 12*time.Hour, 12*time.Hour)
	expect("a change after that scrub", false, "b", 12*time.Hour, 13*time.Hour)
	expect("the scrub after that change", true, "b", 18*time.Hour, 18*time.Hour)

	c.findings = []string{"effects 4, keys 3"}
	expect("a finding, during the pause", false, "b", 6*time.Hour, 7*time.Hour+time.Minute)
	expect("a finding, after the pause", true, "b", 6*time.Hour, 8*time.Hour)
	expect("a finding, without a change", false, "a", 6*time.Hour, 8*time.Hour)
}
