package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
)

const timersEach = 10 // of an alarm

// alarms are the entities of the timers' test.
type alarms struct {
	rig      *rig
	entities int
	span     time.Duration // from the first timer to the last
	first    time.Time     // the earliest timer
}

// Timers of many entities fire once each and none early, while three times the
// leader of most shards is killed. How late they were is printed, and published by
// the nodes.
func TestProcessTimers(t *testing.T) {
	pick(beside, alone)(t) // with the full number, their lateness would measure the neighbours
	random := rand.New(rand.NewPCG(seed(t), 31))
	r := start(t, ProcessConfig{Binary: buildAlarm(t, "")})
	a := &alarms{rig: r, entities: pick(200, 10_000), span: pick(12*time.Second, 75*time.Second)}
	ctx := within(t, 10*time.Minute)
	began := time.Now()
	a.set(ctx, random)
	took := time.Since(began)
	a.listed(ctx)
	a.move(ctx, random, time.Now().Add(time.Second+2*took))
	t.Logf("%d timers of %d entities set within %v; due from %v on for %v", a.entities*timersEach, a.entities,
		took.Round(time.Millisecond), a.first.Sub(began).Round(time.Second), a.span)
	for kill := range 3 {
		pause(ctx, time.Until(a.first.Add(a.span*time.Duration(2*kill+1)/6)))
		a.killLeader(ctx)
	}
	pause(ctx, time.Until(a.first.Add(a.span)))
	late := a.fired(ctx)
	r.audit()
	r.lines(ctx, 3, "crashes", "list", "--json") // one a node: what merely ran when they were killed may be listed
	a.fired(ctx)                                 // a second firing would have come by now
	slices.Sort(late)
	at := func(percent int) time.Duration { return late[(len(late)-1)*percent/100] }
	t.Logf("%d timers fired once each; late by p50 %v, p99 %v, at most %v; over after %v", len(late), at(50), at(99), at(100), time.Since(began).Round(time.Millisecond))
	if late[0] < 0 {
		t.Errorf("a timer fired %v early", -late[0])
	}
	if most := at(100); most > time.Minute {
		t.Errorf("a timer was late by %v", most)
	}
	for _, node := range r.running() {
		if !strings.Contains(r.web(node, "GET", "/metrics", "", nil), "writ_timer_lateness_seconds_bucket") {
			t.Errorf("%s does not publish how late timers are", node)
		}
	}
}

// buildAlarm builds the node with the kind that has timers, with a build tag.
func buildAlarm(t *testing.T, tag string) string {
	t.Helper()
	path, err := Build("test/chaos/alarm", tag)
	must(t, err)
	return path
}

// each does something for every entity, many at once.
func (a *alarms) each(do func(id string) error) {
	a.rig.t.Helper()
	a.rig.each(a.entities, func(i int) error { return do(fmt.Sprint(i)) })
}

// set sets all timers, for an hour later: none is due before the test is ready for it,
// however slow the machine is.
func (a *alarms) set(ctx context.Context, random *rand.Rand) {
	a.rig.t.Helper()
	a.order(ctx, random, "set", time.Now().Add(time.Hour))
}

// move has all timers that have not fired be due from a time on.
func (a *alarms) move(ctx context.Context, random *rand.Rand, first time.Time) {
	a.rig.t.Helper()
	a.order(ctx, random, "move", first)
}

// order spreads each entity's timers evenly over the span, from a random time on.
func (a *alarms) order(ctx context.Context, random *rand.Rand, action string, from time.Time) {
	a.rig.t.Helper()
	a.first = from
	apart := a.span.Milliseconds() / timersEach
	first := map[string]int64{}
	for i := range a.entities {
		first[fmt.Sprint(i)] = from.UnixMilli() + random.Int64N(apart)
	}
	a.each(func(id string) error {
		command := &wrapperspb.StringValue{Value: fmt.Sprintf("%s %d %d %d", action, timersEach, first[id], apart)}
		_, err := a.rig.client.Submit(ctx, "alarm", id, action, command, client.SubmitOptions{})
		return err
	})
}

// listed has the command line list the timers.
func (a *alarms) listed(ctx context.Context) {
	r := a.rig
	r.t.Helper()
	all := r.lines(ctx, a.entities*timersEach, "timers", "list", "--json", "--limit", fmt.Sprint(a.entities*timersEach))
	if !strings.Contains(all[0], `"due":`) || !strings.Contains(all[0], "google.protobuf.StringValue") {
		r.t.Errorf("listed: %s", all[0])
	}
	table := r.lines(ctx, 1+timersEach, "timers", "list", "--entity", "alarm/0")
	if !strings.HasPrefix(table[0], "SHARD") || !strings.Contains(table[1], "alarm/0") || !strings.Contains(table[1], "WAITING") {
		r.t.Errorf("listed:\n%s", strings.Join(table, "\n"))
	}
}

// lines runs a subcommand that prints so many lines.
func (r *rig) lines(ctx context.Context, want int, args ...string) []string {
	r.t.Helper()
	res, err := r.cli.Run(ctx, append(args, "--addr", r.addr())...)
	must(r.t, err)
	lines := strings.Split(strings.TrimSpace(string(res.Stdout)), "\n")
	if res.Code != 0 || len(lines) != want {
		r.t.Fatalf("node %s: exit %d, %d lines, want %d: %s", strings.Join(args, " "), res.Code, len(lines), want, res.Stderr)
	}
	return lines
}

// killLeader kills the node that leads most shards and starts it again.
func (a *alarms) killLeader(ctx context.Context) {
	r := a.rig
	r.t.Helper()
	leaders, err := r.links.Leaders(ctx, r.cluster.Nodes())
	must(r.t, err)
	led := map[string]int{}
	for _, node := range leaders {
		led[node]++
	}
	most := r.cluster.Nodes()[0]
	for node, n := range led {
		if n > led[most] || n == led[most] && node < most {
			most = node
		}
	}
	r.t.Logf("kill %s, leader of %d shards, %v after the first timer was due", most, led[most], time.Since(a.first).Round(time.Millisecond))
	r.kill(most)
	r.up(most)
}

// fired waits until all timers have fired; the result is how late each was.
func (a *alarms) fired(ctx context.Context) (late []time.Duration) {
	a.rig.t.Helper()
	for _, each := range a.firedBy(ctx) {
		late = append(late, each...)
	}
	return late
}

// firedBy is the same by alarm.
func (a *alarms) firedBy(ctx context.Context) map[string][]time.Duration {
	a.rig.t.Helper()
	late := map[string][]time.Duration{}
	var mu sync.Mutex
	a.each(func(id string) error {
		// They were set and moved, and there is one record for each timer.
		const version = 2 + timersEach
		state, err := a.rig.client.Read(ctx, "alarm", id, client.ReadOptions{MinVersion: version})
		if err != nil {
			return err
		}
		timers, ok := state.State.(*structpb.Struct)
		if !ok || len(timers.GetFields()) != timersEach || state.Version != version {
			return fmt.Errorf("at version %d: %v", state.Version, state.State)
		}
		mu.Lock()
		defer mu.Unlock()
		for name, times := range timers.GetFields() {
			if n := len(times.GetListValue().GetValues()); n != 1 {
				return fmt.Errorf("timer %s fired %d times", name, n)
			}
			late[id] = append(late[id], time.Duration(times.GetListValue().GetValues()[0].GetNumberValue())*time.Microsecond)
		}
		return nil
	})
	return late
}
