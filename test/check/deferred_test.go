package check_test

import (
	"strings"
	"testing"

	"writ/test/check"
)

func TestDeferredHistories(t *testing.T) {
	reply := check.Answer{Verdict: check.Executed, Text: "yes", Version: 2}
	replay, other := reply, reply
	replay.Replayed, other.Replayed, other.Text = true, true, "no"
	once := check.Steps{Began: 1, Completed: 1}
	ended := check.Glimpse{Call: 30, Return: 40, Told: check.Ended, Answer: reply}
	for _, c := range []struct {
		want  string
		steps check.Steps
		calls []check.Glimpse
	}{
		{"", once, []check.Glimpse{
			{Call: 0, Return: 12, Told: check.NeverSeen},
			{Call: 5, Return: 10, Told: check.Begun},
			{Call: 35, Return: 50, Told: check.Undecided},
			ended,
			{Call: 60, Return: 70, Told: check.Ended, Answer: replay},
		}},
		{"", check.Steps{Began: 1}, []check.Glimpse{{Return: 40, Earliest: 40, Told: check.TimedOut}}},
		{"deadline was not before", check.Steps{Began: 1}, []check.Glimpse{{Return: 39, Earliest: 40, Told: check.TimedOut}}},
		{"has taken the steps", once, []check.Glimpse{{Return: 40, Told: check.TimedOut}}},
		{"has taken the steps", check.Steps{Began: 2, Completed: 1}, []check.Glimpse{ended}},
		{"has no outcome", once, []check.Glimpse{{Told: check.Begun}}},
		{"never answered", once, nil},
		{"two outcomes", once, []check.Glimpse{ended, {Told: check.Ended, Answer: other}}},
		{"not replayed", once, []check.Glimpse{ended, ended}},
		{"never seen", once, []check.Glimpse{{Return: 10, Told: check.Begun}, {Call: 11, Return: 12, Told: check.NeverSeen}, ended}},
		{"and none at", once, []check.Glimpse{ended, {Call: 41, Return: 42, Told: check.Undecided}}},
	} {
		var history check.Deferred
		for _, g := range c.calls {
			g.Key = "k"
			history.Add(g)
		}
		err := history.Check(map[string]check.Steps{"k": c.steps})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.calls, err, c.want)
		}
	}
}
