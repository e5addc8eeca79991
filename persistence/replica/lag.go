package replica

import (
	"slices"
	"time"
)

// maxCommitMarks limits a commitTimes. A replica that is far behind needs less precision.
const maxCommitMarks = 64

// commitTimes remembers when a group's commit index reached certain values, the oldest first. It turns a lag in
// entries, which can have any size, into a lag in time.
type commitTimes []commitMark

type commitMark struct {
	index uint64
	at    time.Time
}

// add notes the current commit index, and forgets the marks up to the index that all replicas have reached.
func (t *commitTimes) add(commit, reached uint64, now time.Time) {
	marks := slices.DeleteFunc(*t, func(m commitMark) bool { return m.index <= reached })
	if len(marks) == maxCommitMarks {
		// Drop the mark whose gap is the smallest relative to its age.
		gap := func(i int) float64 { return float64(marks[i+1].at.Sub(marks[i-1].at)) / float64(now.Sub(marks[i].at)) }
		drop := 1
		for i := 2; i < len(marks)-1; i++ {
			if gap(i) < gap(drop) {
				drop = i
			}
		}
		marks = slices.Delete(marks, drop, drop+1)
	}
	if commit > reached && (len(marks) == 0 || commit > marks[len(marks)-1].index) {
		marks = append(marks, commitMark{commit, now})
	}
	*t = marks
}

// lag returns for how long at least the entry after the given index has been committed.
func (t *commitTimes) lag(index uint64, now time.Time) time.Duration {
	for _, m := range *t {
		if m.index > index {
			return now.Sub(m.at)
		}
	}
	return 0
}

// freshness remembers three of the commit indexes that leaders have announced, the oldest first: one that is applied,
// one that the applier works toward, and the latest. A busy follower may never reach the latest, so the second stays
// until it is reached.
type freshness [3]commitMark

// hear notes an announcement.
func (f *freshness) hear(m commitMark, applied uint64) {
	m.index = max(m.index, f[2].index) // messages can overtake each other
	switch {
	case applied >= f[2].index:
		*f = freshness{f[2], m, m}
	case applied >= f[1].index:
		*f = freshness{f[1], m, m}
	default:
		f[2] = m
	}
}

// asOf returns the time of the latest remembered announcement that the given index covers.
func (f *freshness) asOf(applied uint64) time.Time {
	for _, m := range slices.Backward(f[:]) {
		if applied >= m.index {
			return m.at
		}
	}
	return time.Time{}
}

// measureLag publishes how far this replica and its followers are behind. Only the event loop calls it.
func (g *group) measureLag(now time.Time) {
	commit, applied := g.core.KnownCommit(), g.applied.Load()
	if commit == g.measuredCommit && len(g.commits) == 0 {
		return
	}
	var followers map[string]time.Duration
	reached := applied
	g.core.Followers(func(s Server, synced uint64) {
		reached = min(reached, synced)
		if lag := g.commits.lag(synced, now); lag > 0 {
			if followers == nil {
				followers = map[string]time.Duration{}
			}
			followers[s.Node] = lag
		}
	})
	g.commits.add(commit, reached, now)
	g.measuredCommit = commit
	g.viewMu.Lock()
	defer g.viewMu.Unlock()
	g.latest.lag, g.latest.followerLag = g.commits.lag(applied, now), followers
}
