package remote

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"writ/base/problem"
	"writ/base/syncutil"
)

func TestAppsShareTheLimitOfWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		current := func(app string) string { return map[string]string{"ads": "hash", "payroll": "hash"}[app] }
		r := rig{NewPool(Config{Node: "n1", Logger: slog.New(slog.DiscardHandler), MaxWorkers: 9, Current: current}), boxKind()}
		defer r.Close()
		connect := func(count int, app, manifest string) {
			for range count {
				r.connect(adding, func(p *Peer) { p.App, p.Manifest = app, manifest })
			}
		}
		expect := func(ads, payroll int) {
			t.Helper()
			if a, p := r.Count("ads", "hash"), r.Count("payroll", "hash"); a != ads || p != payroll || len(r.Workers()) != 9 {
				t.Fatalf("ads has %d and payroll %d of %d workers, want %d and %d of 9", a, p, len(r.Workers()), ads, payroll)
			}
		}
		connect(1, "ads", "outdated")
		connect(8, "ads", "hash")
		if list := r.Problems(); len(list) > 0 {
			t.Fatalf("a limit that has refused nothing is listed: %v", list)
		}
		connect(1, "ads", "hash")
		expect(8, 0)
		if list := r.Problems(); !problem.Has(list, problem.LimitReached) || !strings.Contains(list[0].GetMessage(), "9 of them belong to ads") {
			t.Fatalf("the limit is not listed: %v", list)
		}
		connect(1, "payroll", "hash")
		expect(8, 1) // the outdated worker has gone
		connect(9, "payroll", "hash")
		expect(5, 4)
		connect(9, "ads", "hash")
		expect(5, 4)
		for i := range 9 {
			connect(1, fmt.Sprint("invented", i), "hash")
		}
		expect(3, 3)
		syncutil.Sleep(t.Context(), 2*limitListed)
		if list := r.Problems(); len(list) > 0 {
			t.Fatalf("the limit is still listed: %v", list)
		}
	})
}

func TestThousandWorkers(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		for range 1000 {
			r.connect(adding)
		}
		if n := r.Count("app", "hash"); n != 1000 {
			t.Fatalf("%d of 1000 workers are connected", n)
		}
	})
}
