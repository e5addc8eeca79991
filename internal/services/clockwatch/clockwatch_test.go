package clockwatch_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/internal/services/clockwatch"
)

const year = 365 * 24 * time.Hour

// cluster is a set of monitors whose probes the test delivers.
type cluster struct {
	t        *testing.T
	offsets  []time.Duration
	monitors []*clockwatch.Monitor
	old      map[int]bool // nodes that report no clock
	log      strings.Builder
}

func start(t *testing.T, offsets ...time.Duration) *cluster {
	t.Helper()
	c := &cluster{t: t, offsets: offsets, old: map[int]bool{}}
	for i := range offsets {
		clock := func() time.Time { return time.Now().Add(c.offsets[i]) }
		c.monitors = append(c.monitors, clockwatch.New(clock, 0, slog.New(slog.NewTextHandler(&c.log, nil))))
	}
	c.eachPair(func(m *clockwatch.Monitor, other int) { m.Joined(strconv.Itoa(other)) })
	return c
}

func (c *cluster) eachPair(do func(m *clockwatch.Monitor, other int)) {
	for i, m := range c.monitors {
		for other := range c.monitors {
			if other != i {
				do(m, other)
			}
		}
	}
}

// run lets d pass, with a round of probes every second.
func (c *cluster) run(d time.Duration) {
	for range d / time.Second {
		<-time.After(time.Second)
		c.eachPair(func(m *clockwatch.Monitor, other int) {
			reading := c.monitors[other].Reading()
			if c.old[other] {
				reading = nil
			}
			m.Probed(strconv.Itoa(other), 0, reading)
		})
	}
}

// want checks which nodes trust their clocks: "+" for each that does, "-" for each that does not.
func (c *cluster) want(want string) {
	c.t.Helper()
	var got strings.Builder
	for _, m := range c.monitors {
		got.WriteString(map[bool]string{false: "+", true: "-"}[m.Untrusted()])
		if _, err := m.TrustedTime(); (err != nil) != m.Untrusted() {
			c.t.Fatalf("Untrusted is %v, but TrustedTime has the error %v", m.Untrusted(), err)
		}
	}
	if got.String() != want {
		c.t.Fatalf("trust is %s, want %s\n%s", got.String(), want, c.log.String())
	}
}

func TestSingleNodeNoticesAStepAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 0)
		for _, step := range []time.Duration{year, -year, 3 * time.Second} {
			c.want("+")
			c.offsets[0] = step
			c.want("-")
			c.run(4 * time.Second)
			c.want("-")
			if got := c.monitors[0].ClusterTime(); !got.Equal(time.Now()) {
				t.Errorf("the cluster's time is %v, want %v", got, time.Now())
			}
			c.offsets[0] = 0
		}
		c.want("+")
		c.offsets[0] = time.Hour
		c.want("-")
		c.run(clockwatch.DefaultStepHold)
		c.want("+")
		if n := c.monitors[0].Status().Incidents; n != 4 || strings.Count(c.log.String(), "clock is wrong") != 4 {
			t.Errorf("%d incidents, want 4:\n%s", n, c.log.String())
		}
	})
}

func TestNodeFarFromTheMajorityStaysUntrusted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 24*time.Hour, 0, 50*time.Millisecond)
		c.want("---")
		if problem := c.monitors[1].Status().Problem; problem != "" {
			t.Errorf("waiting for the first probe is reported as a problem: %s", problem)
		}
		c.run(3 * clockwatch.DefaultStepHold)
		c.want("-++")
		wrong, right := c.monitors[0].Status(), c.monitors[1].Status()
		if !strings.Contains(wrong.Problem, "24h0m0s ahead of") || right.Offset != -50*time.Millisecond || right.Peers["0"] != 24*time.Hour {
			t.Errorf("wrong: %+v; right: %+v", wrong, right)
		}
		c.offsets[0] = 0 // the majority confirms the correction without a probe
		c.want("+++")
		c.offsets[1] = -year
		c.want("+-+")
		c.run(3 * clockwatch.DefaultStepHold)
		c.want("+-+")
	})
}

func TestClocksThatStepTogetherDoNotConfirmEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 0, 0, 0)
		c.run(time.Second)
		c.offsets = []time.Duration{year, year, 0}
		c.run(10 * time.Second)
		c.want("--+")
		c.offsets[2] = year
		c.run(10 * time.Second)
		c.want("---")
		c.run(clockwatch.DefaultStepHold)
		c.want("+++")
	})
}

func TestRestartedNodeDoesNotConfirmAStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 0, 0, 0)
		c.run(time.Second)
		copy(c.offsets, []time.Duration{year, year, year})
		c.run(10 * time.Second)
		c.monitors[2] = clockwatch.New(func() time.Time { return time.Now().Add(year) }, 0, slog.New(slog.DiscardHandler))
		c.run(40 * time.Second)
		c.want("---")
		c.run(15 * time.Second)
		c.want("+++")
	})
}

func TestUnsureUntilAConfirmedClockIsKnown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, -time.Hour, 0, 0)
		wrong, guess := c.monitors[0], c.monitors[0].ClusterTime()
		if !wrong.Unsure() {
			t.Error("a node that has compared nothing is sure")
		}
		c.run(2 * time.Second)
		if wrong.Unsure() || wrong.Unconfirmed() || !wrong.ClusterTime().Equal(time.Now()) || wrong.Lag(guess) != 0 {
			t.Errorf("the node does not follow the majority: %v", wrong.ClusterTime())
		}
		c = start(t, -time.Hour, 0)
		c.run(2 * time.Second)
		if !c.monitors[0].Unsure() || !c.monitors[1].Unsure() {
			t.Error("one of two clocks that have never agreed is sure")
		}
		c.offsets[0] = 0
		c.run(2 * time.Second)
		c.want("++")
	})
}

func TestConfirmedClockWinsATie(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 0, 0)
		c.run(time.Second)
		c.offsets[1] = time.Hour
		c.run(3 * clockwatch.DefaultStepHold)
		c.want("+-")

		c = start(t, 0, time.Hour)
		c.run(time.Second)
		c.want("--")
		c.monitors[0].Left("1")
		c.want("+-")
	})
}

func TestNodesWithoutReadingsDoNotCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 0, time.Hour, time.Hour)
		c.old[1], c.old[2] = true, true
		c.run(time.Second)
		if c.monitors[0].Untrusted() {
			t.Error("nodes that report no clock keep this one waiting")
		}

		c = start(t, 0, 0, 0)
		<-time.After(time.Minute) // no probe gets through
		c.want("+++")
	})
}

func TestSlowProbeIsNoOffset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, 0, 0)
		reading := c.monitors[1].Reading()
		<-time.After(10 * time.Second)
		c.monitors[0].Probed("1", 10*time.Second, reading)
		c.want("++")
	})
}

func TestClusterTimeSurvivesAStepBetweenAnyTwoReadings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for stepAt := 2; stepAt < 6; stepAt++ {
			readings := 0
			m := clockwatch.New(func() time.Time {
				readings++
				if readings >= stepAt {
					return time.Now().Add(year)
				}
				return time.Now()
			}, 0, slog.New(slog.DiscardHandler))
			for range 4 {
				if got := m.ClusterTime(); !got.Equal(time.Now()) {
					t.Errorf("step at reading %d: %v, want %v", stepAt, got, time.Now())
				}
			}
		}
	})
}

func TestUncheckedClockIsTrustedAndHasNoVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, stopped := start(t, 0, 0), time.Now()
		c.monitors[0] = clockwatch.New(func() time.Time { return stopped }, -1, slog.New(slog.DiscardHandler))
		c.run(time.Minute)
		stopped = stopped.Add(year)
		c.want("++")
		if got := c.monitors[0].ClusterTime(); !got.Equal(stopped) {
			t.Errorf("the time is %v, want %v", got, stopped)
		}
	})
}

// restart replaces a monitor. While it is stopped, its clock changes to the given offset.
func (c *cluster) restart(i int, offset time.Duration, keepsDisk bool) {
	file := filepath.Join(c.t.TempDir(), "jumps")
	stopped, stop := context.WithCancel(c.t.Context())
	stop()
	if keepsDisk {
		c.monitors[i].Keep(stopped, file)
	}
	c.offsets[i] = offset
	m := clockwatch.New(func() time.Time { return time.Now().Add(c.offsets[i]) }, 0, slog.New(slog.DiscardHandler))
	if err := m.Load(file); err != nil {
		c.t.Fatal(err)
	}
	for other := range c.monitors {
		if other != i {
			m.Joined(strconv.Itoa(other))
		}
	}
	c.monitors[i] = m
	c.run(3 * time.Second)
}

// All clocks are an hour behind when a delay begins. In the end, every node must know how far the time has jumped.
func TestJumpsOutliveTheProcess(t *testing.T) {
	t.Parallel()
	const behind = -time.Hour
	jump := func(c *cluster, to, wait time.Duration) {
		for i := range c.offsets {
			c.offsets[i] = to
		}
		c.run(wait)
		c.monitors[0].Untrusted() // a single node has no probes that look at its clock
	}
	correct := func(c *cluster) { jump(c, 0, time.Second); jump(c, 0, 2*time.Minute) }
	each := func(c *cluster, offset time.Duration, keepsDisk bool) {
		for i := range c.monitors {
			c.restart(i, offset, keepsDisk)
		}
	}
	for name, tt := range map[string]struct {
		sizes  []int
		events func(*cluster)
		want   time.Duration
	}{
		"no jump":                   {[]int{1, 3}, func(c *cluster) { each(c, behind, true) }, 0},
		"restarts after the jump":   {[]int{1, 3}, func(c *cluster) { correct(c); each(c, 0, true); each(c, 0, true) }, time.Hour},
		"restarts before the jump":  {[]int{1, 3}, func(c *cluster) { each(c, behind, true); correct(c) }, time.Hour},
		"restarts during the jump":  {[]int{1, 3}, func(c *cluster) { jump(c, 0, 2*time.Second); each(c, 0, true) }, time.Hour},
		"new disks":                 {[]int{2, 3}, func(c *cluster) { correct(c); each(c, 0, false) }, time.Hour},
		"corrected while stopped":   {[]int{3, 5}, func(c *cluster) { each(c, 0, true) }, time.Hour},
		"undone while stopped":      {[]int{1}, func(c *cluster) { jump(c, year, time.Second); each(c, behind, true) }, 0},
		"one starts far behind":     {[]int{3}, func(c *cluster) { c.restart(0, -year, true); c.offsets[0] = behind }, 0},
		"one starts far ahead":      {[]int{3}, func(c *cluster) { correct(c); c.restart(0, year, true) }, time.Hour},
		"one jumps alone, restarts": {[]int{3}, func(c *cluster) { c.offsets[0] = 0; c.run(5 * time.Second); c.restart(0, behind, true) }, 0},
	} {
		for _, size := range tt.sizes {
			t.Run(name+"/"+strconv.Itoa(size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := start(t, slices.Repeat([]time.Duration{behind}, size)...)
					c.run(10 * time.Second)
					began := c.monitors[0].ClusterTime()
					c.run(10 * time.Second)
					tt.events(c)
					c.run(2 * time.Minute)
					for i, m := range c.monitors {
						if lag, later := m.Lag(began), m.Lag(m.ClusterTime()); lag != tt.want || later != 0 {
							t.Errorf("node %d: the delay moves by %v, want %v; a new one moves by %v", i, lag, tt.want, later)
						}
					}
				})
			})
		}
	}
}

// A node starts with a wrong clock, which is corrected before it has met another node. Only one of those is up.
func TestCorrectionOfAClockThatNobodyHasConfirmed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		offset, log := 10*time.Minute, slog.New(slog.DiscardHandler)
		m := clockwatch.New(func() time.Time { return time.Now().Add(offset) }, 0, log)
		offset = 0
		m.Probed("other", 0, clockwatch.New(time.Now, 0, log).Reading())
		if off := time.Until(m.ClusterTime()); off != 0 {
			t.Errorf("the cluster's time is off by %v", off)
		}
	})
}

// A suspension moves no delay if two other nodes have kept the time. Real jumps before and after it still do.
func TestSuspensionIsNoJump(t *testing.T) {
	t.Parallel()
	const sleep, step = time.Hour, 3 * time.Hour
	for name, tt := range map[string]struct {
		size int
		wake func(*cluster)
		want time.Duration
	}{
		"one of three": {3, func(*cluster) {}, 0},
		"one of five":  {5, func(*cluster) {}, 0},
		"one of two":   {2, func(*cluster) {}, sleep},
		"its wall clock stood still too": {3, func(c *cluster) {
			c.offsets[0] -= sleep
			c.run(time.Minute)
			c.offsets[0] += sleep
		}, 0},
		"its network returns late": {3, func(c *cluster) {
			c.monitors[0].Left("1")
			c.monitors[0].Left("2")
			<-time.After(2 * time.Minute)
			c.want("+++")
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := start(t, make([]time.Duration, tt.size)...)
				m := c.monitors[0]
				correctAll := func() {
					for i := range c.offsets {
						c.offsets[i] += step
					}
					c.run(2 * time.Minute)
				}
				c.run(10 * time.Second)
				first := m.ClusterTime()
				correctAll()
				second := m.ClusterTime()
				<-time.After(sleep)
				m.Wake(sleep)
				tt.wake(c)
				c.run(2 * time.Minute)
				for _, want := range []time.Duration{tt.want, tt.want + step} {
					if m.Lag(first) != want+step || m.Lag(second) != want {
						t.Errorf("delays move by %v and %v, want %v and %v", m.Lag(first), m.Lag(second), want+step, want)
					}
					correctAll()
				}
			})
		})
	}
}

// A time server often corrects a clock just after the machine has booted.
func TestJumpBeforeTheFirstMemberLeavesANodeUnsure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, others := start(t, -time.Hour), start(t, 0, 0)
		others.run(2 * time.Second)
		c.offsets[0] = 0
		c.want("-")
		m := c.monitors[0]
		m.Joined("other")
		if !m.Unsure() {
			t.Errorf("the node is sure of a time that is %v behind", time.Since(m.ClusterTime()))
		}
		m.Probed("other", 0, others.monitors[0].Reading())
		if m.Unsure() || !m.ClusterTime().Equal(time.Now()) {
			t.Errorf("the node does not follow the confirmed clock: %v", m.ClusterTime())
		}
	})
}
