package aged

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSetupsAndCases(t *testing.T) {
	setups, err := parseSetups("writ/3/2M+20k,postgres/1/1500,release/1/0@128")
	if got := fmt.Sprint(setups); err != nil || got != "[writ/3/2M+20k postgres/1/1500 release/1/0@128]" || setups[0].orders != 2_000_000 {
		t.Fatalf("setups %s, %v", got, err)
	}
	cases, err := parseCases("new=3m,read,replace+load,kill", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"light read new; kill; replace+load", "light read new; kill", "light new"} {
		var sessions []string
		for _, session := range sessionsOf(cases, setups[i]) {
			var names []string
			for _, c := range session {
				names = append(names, c.name)
			}
			sessions = append(sessions, strings.Join(names, " "))
		}
		if got := strings.Join(sessions, "; "); got != want {
			t.Errorf("%s runs %q, want %q", setups[i], got, want)
		}
	}
	for _, bad := range []string{"", "writ/2/1M", "postgres/3/1M", "postgres/1/1M/shop", "postgres/1/1M@8", "writ/1/1M/other", "new=soon", "new=0s"} {
		_, setupErr := parseSetups(bad)
		if _, caseErr := parseCases(bad, time.Minute); setupErr == nil || caseErr == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

// merging is a system whose merge backlog is a function of the time.
type merging struct {
	system
	backlog func() float64
}

func (m merging) inspect(context.Context) (condition, error) {
	return condition{mergeBytes: m.backlog()}, nil
}

func TestMergesMustCatchUp(t *testing.T) {
	for drainMB, counts := range map[float64]bool{100: true, 5: false} {
		synctest.Test(t, func(t *testing.T) {
			end := time.Now().Add(time.Minute)
			c := &cluster{clients: 1, system: merging{backlog: func() float64 {
				if left := time.Until(end).Seconds(); left > 0 {
					return 10e6 * (60 - left)
				}
				return 600e6 - 1e6*drainMB*time.Since(end).Seconds()
			}}}
			f, err := c.measureLoad(t.Context(), time.Minute, 10, func(context.Context) error { return nil })
			if (err == nil) != counts || f[mergesDue] < 500 {
				t.Errorf("with merges at %v MB/s: %v, %v", drainMB, f, err)
			}
		})
	}
}

func TestDueMergesLowerTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := &cluster{clients: 1, system: merging{backlog: func() float64 {
			return 1e9 * float64(time.Since(began)%(80*time.Second)/time.Minute)
		}}}
		f, err := c.measureLoad(t.Context(), time.Minute, 0, func(ctx context.Context) error { return sleep(ctx, 10*time.Millisecond) })
		if err != nil || f[perSecond] < 74 || f[perSecond] > 76 {
			t.Errorf("after 60 s at 100 per second, and 20 s of merges: %v, %v", f, err)
		}
	})
}

func TestStartIsMeasuredDuringTheWarmUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ready := time.Now().Add(time.Second)
		d := drive(t.Context(), 1, 100, func(ctx context.Context) error { return sleep(ctx, time.Until(ready)) })
		warmed := sleep(t.Context(), 10*time.Second)
		d.measure()
		slept := sleep(t.Context(), time.Second)
		f, err := d.stop()
		if early := percentile(d.early, 99); errors.Join(warmed, slept, err) != nil || f[p99] != 0 || early < 950 {
			t.Errorf("p99 of the start: %v; later: %v, %v", early, f, err)
		}
	})
}

func TestStallCountsAgainstEveryCallThatWasDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalls := []time.Duration{time.Second}
		d := drive(t.Context(), 1, 100, func(ctx context.Context) error {
			defer func() { stalls = nil }()
			return sleep(ctx, slices.Max(append(stalls, 0)))
		})
		d.measure()
		slept := sleep(t.Context(), 10*time.Second)
		if f, err := d.stop(); errors.Join(slept, err) != nil || f[p50] != 0 || f[p99] < 850 {
			t.Errorf("figures %v, %v", f, err)
		}
	})
}
