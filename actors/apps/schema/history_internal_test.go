package schema

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

func TestEvictionWarnsOnlyAppsWithoutAHistory(t *testing.T) {
	t.Parallel()
	var h *History
	with := func(app string, version *nodev1.ProgramHistory) {
		t.Helper()
		var err error
		if h, err = h.With(app, version); err != nil || proto.Size(h.Stored()) > MaxBytes {
			t.Fatalf("%s: %d bytes, %v", app, proto.Size(h.Stored()), err)
		}
	}
	warns := func(app string) bool {
		t.Helper()
		registry, _ := model.NewRegistry()
		report, err := (&Cluster{History: h}).Judge(app, registry)
		return err != nil || strings.Contains(fmt.Sprint(report.Changes), "may go unnoticed")
	}
	with("shop", &nodev1.ProgramHistory{Fingerprint: 1})
	for i := range 8 {
		app := fmt.Sprint("preview", i)
		if warns(app) != (i > 3) {
			t.Errorf("%s is warned: %t", app, warns(app))
		}
		with(app, &nodev1.ProgramHistory{Fingerprint: 1, Kinds: map[string]*nodev1.KindHistory{app: {Stored: []string{strings.Repeat("m", MaxBytes/4)}}}})
		with(app, nil)
	}
	if warns("shop") || warns("preview7") || !warns("preview0") {
		t.Errorf("warned are shop: %t, the latest preview: %t, an evicted one: %t", warns("shop"), warns("preview7"), warns("preview0"))
	}
	h = h.Lacking()
	if with("shop", &nodev1.ProgramHistory{Fingerprint: 2}); !warns("shop") {
		t.Error("the flag is gone")
	}
}

// A deploy must not cost more because other apps exist, or have existed.
func TestDeploySharesTheHistoriesOfOtherApps(t *testing.T) {
	t.Parallel()
	version := func(kind string) *nodev1.ProgramHistory {
		return &nodev1.ProgramHistory{Fingerprint: 1, Kinds: map[string]*nodev1.KindHistory{kind: {}}}
	}
	before := &nodev1.SchemaHistory{Programs: map[string]*nodev1.ProgramHistory{"other": version("a"), "owner": version("b"), "shop": version("c")}}
	unchanged, next := proto.CloneOf(before), version("b")
	next.Fingerprint++
	after, err := Load(before).With("shop", next)
	if err != nil {
		t.Fatal(err)
	}
	programs := after.Stored().GetPrograms()
	if programs["other"] != before.GetPrograms()["other"] || len(programs["owner"].GetKinds()) > 0 || !proto.Equal(before, unchanged) {
		t.Errorf("the history is %v, and the former one %v", after.Stored(), before)
	}
}
