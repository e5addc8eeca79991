package schema

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/format"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// wantChanges checks that the text of each change in got contains the corresponding string in want. A string
// in want begins with "!" if the change must be a breaking one.
func wantChanges(t *testing.T, name string, got []Change, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(got Change, want string) bool {
		want, breaks := strings.CutPrefix(want, "!")
		return got.Breaks == breaks && strings.Contains(got.String(), want)
	}) {
		t.Errorf("%s:\n got %+v\nwant %q", name, got, want)
	}
}

const (
	sumName, actName, toldName = "writ.testing.v1.Sum", "writ.testing.v1.Act", "writ.testing.v1.Told"
	movedAct                   = "lab.v1.Act"
)

// giftBinary returns a kind "gift" with a journal and a table, and its read model "total" in revision 2.
func giftBinary(t *testing.T, options ...entity.HandleOption) *entity.Registry {
	t.Helper()
	const gifts entity.Name[*testingv1.Sum] = "gift"
	k, log := gifts.Kind(entity.ExpireIdle(time.Hour), entity.Window(time.Hour)), entity.NewJournal[*testingv1.Told](gifts, "log")
	log.Keep(k, entity.RetainLast(1), entity.RetainFor(time.Hour))
	entity.Table[*testingv1.Told]("notes").Keep(k)
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Act) (*testingv1.Sum, error) { return s, nil }, options...)
	total := entity.NewKind[*testingv1.Sum]("total")
	entity.Project(total, 2, entity.Fold(log, func(entity.JournalEntry[*testingv1.Told]) string { return "all" },
		func(*entity.Context, *testingv1.Sum, *testingv1.Told) error { return nil }))
	registry, err := entity.NewRegistry(k, total)
	if err != nil {
		t.Fatal(err)
	}
	return registry
}

// giftCluster returns a cluster that runs giftBinary, and has data.
func giftCluster(t *testing.T) *Cluster {
	t.Helper()
	return &Cluster{
		History: historyOfSchemas(DescribeAll(giftBinary(t))), Format: format.Max,
		Message: func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
			return linkedMessage(name), nil
		},
		Stored: map[string]*nodev1.KindStorage{
			"gift": {
				States:   map[string]uint64{sumName: 5},
				Tables:   map[string]*nodev1.KindStorage_Table{"notes": {Entities: map[string]uint64{toldName: 3}}},
				Journals: map[string]*nodev1.KindStorage_Journal{"log": {Entries: map[string]uint64{toldName: 40}}},
			},
			"total": {States: map[string]uint64{sumName: 1}, ServingRevision: 2},
		},
	}
}

func (c *Cluster) kind(name string) *nodev1.KindSchema {
	kind, _ := c.History.Kind(name)
	return kind.GetSchema()
}

func move(c *Cluster) {
	gift := c.kind("gift")
	gift.Commands, gift.Options.KeyNames = map[string]string{movedAct: sumName}, map[string]string{movedAct: movedAct}
}

// Each case changes the cluster, and then checks the same binary against it.
func TestKindChanges(t *testing.T) {
	t.Parallel()
	type storage = nodev1.KindStorage
	for name, tt := range map[string]struct {
		change  func(c *Cluster, gift *nodev1.KindSchema, stored *storage)
		options []entity.HandleOption
		want    []string
	}{
		"nothing changes": {change: func(*Cluster, *nodev1.KindSchema, *storage) {}},
		"a needed Upgrade is removed": {change: func(_ *Cluster, gift *nodev1.KindSchema, stored *storage) {
			gift.FormerStates, stored.States["a.Old"] = []string{"a.Old"}, 20_000
		}, want: []string{`!stored as a.Old; keep an entity.Upgrade from that message until "writ entities types" counts none. Affects 20000 states.`}},
		"an unneeded Upgrade is removed": {change: func(_ *Cluster, gift *nodev1.KindSchema, _ *storage) { gift.FormerStates = []string{"a.Old"} }},
		"a command moves": {
			change: func(c *Cluster, _ *nodev1.KindSchema, _ *storage) { move(c) },
			want:   []string{`!executes it again; add the option entity.FormerName("lab.v1.Act")`, "are refused"},
		},
		"a command moves with its former name": {
			change: func(c *Cluster, _ *nodev1.KindSchema, _ *storage) { move(c) }, options: []entity.HandleOption{entity.FormerName(movedAct)},
		},
		"a command is renamed": {change: func(c *Cluster, gift *nodev1.KindSchema, _ *storage) {
			gift.Commands, gift.Options.KeyNames = nil, map[string]string{"a.Old": "a.Old"}
			c.Message = func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
				return messageSet{"a.Old": linkedMessage(actName)}[name], nil
			}
		}, want: []string{`!if it was renamed, a retry with the same key executes it again; add the option entity.FormerName("a.Old")`, "are parked"}},
		"a table is renamed": {change: func(_ *Cluster, gift *nodev1.KindSchema, stored *storage) {
			gift.Options.Tables, stored.Tables = map[string]string{"memos": toldName}, map[string]*nodev1.KindStorage_Table{"memos": stored.GetTables()["notes"]}
		}, want: []string{`!would appear empty; keep the name "memos"`}},
		"a job loses its command and its index": {change: func(c *Cluster, _ *nodev1.KindSchema, _ *storage) {
			c.AddJob(&nodev1.JobSpec{Name: "pay", Kind: "gift", Index: "owner", Command: &anypb.Any{TypeUrl: "/a.Pay"}})
		}, want: []string{"!does not handle this command. Affects 1 unfinished job", `!the index "owner"`}},
		"a job's command loses a field": {change: func(c *Cluster, _ *nodev1.KindSchema, _ *storage) {
			c.AddJob(&nodev1.JobSpec{Name: "pay", Kind: "gift", Command: &anypb.Any{TypeUrl: "/" + actName, Value: []byte("\x98\x06\x01")}})
		}, want: []string{`!not in this version (99); let the job finish`}},
		"a former name is removed": {
			change: func(_ *Cluster, gift *nodev1.KindSchema, _ *storage) { gift.Options.KeyNames[actName] = movedAct },
			want:   []string{"!stored under lab.v1.Act and would be looked up under " + actName},
		},
		"limits shrink": {change: func(_ *Cluster, gift *nodev1.KindSchema, _ *storage) {
			gift.Options.IdleExpiry, gift.Options.Window = 0, int64(2*time.Hour)
			gift.Options.Retentions["log"] = &nodev1.KindOptions_Retention{MaxEntries: 10}
		}, want: []string{
			"!ExpireIdle changes from none to 1h0m0s", "!window shrinks from 2h0m0s to 1h0m0s", `!RetainFor of journal "log" changes from none to 1h0m0s`,
			"!from 10 to 1; entries beyond that are removed, and a rollback does not bring them back. Affects 40 journal entries.",
		}},
		"an operator's window overrides the option": {change: func(c *Cluster, gift *nodev1.KindSchema, _ *storage) {
			gift.Options.Window, c.Contract = int64(2*time.Hour), &nodev1.Contract{WindowByKind: map[string]int64{"gift": 1}}
		}},
		"tables": {change: func(_ *Cluster, _ *nodev1.KindSchema, stored *storage) {
			stored.Tables["notes"].Entities[sumName] = 2
			stored.Tables["gone"] = &nodev1.KindStorage_Table{Entities: map[string]uint64{"a.Gone": 1}}
			stored.Tables["undeclared"] = &nodev1.KindStorage_Table{Entities: map[string]uint64{sumName: 1}}
		}, want: []string{"!a.Gone, which is not in this binary", "!use a new table. Affects 2 tables.", "was not checked"}},
		"a journal's name is used again": {change: func(_ *Cluster, _ *nodev1.KindSchema, stored *storage) {
			stored.Journals["log"].Entries[sumName] = 7
		}, want: []string{"!use a new journal. Affects 7 journal entries."}},
		"a lower revision": {change: func(c *Cluster, _ *nodev1.KindSchema, _ *storage) {
			c.kind("total").Options.Revision, c.Stored["total"].ServingRevision = 3, 3
		}, want: []string{"from 3, which serves, to 2"}},
		"a higher revision": {change: func(c *Cluster, _ *nodev1.KindSchema, _ *storage) {
			c.kind("total").Options.Revision, c.Stored["total"].ServingRevision = 1, 1
		}, want: []string{"a rollback leaves the read model stuck"}},
		"a new read model lacks entries": {change: func(c *Cluster, _ *nodev1.KindSchema, stored *storage) {
			delete(c.History.program(Compiled).GetKinds(), "total")
			delete(c.Stored, "total")
			stored.Journals["log"].Removed = 9
		}, want: []string{"revision 2 cannot be complete, and would never serve: retention or deletions have removed 9 entries"}},
		"a history without options or counts": {change: func(c *Cluster, gift *nodev1.KindSchema, _ *storage) {
			move(c)
			gift.FormerStates, gift.Options, c.kind("total").Options, c.Stored = []string{"a.Old"}, nil, nil, nil
			c.Uncounted = "the nodes cannot count"
		}, want: []string{"!journal entries were not checked", "!moves to", "!not known whether such states are still stored", "are refused"}},
		"a field changes in stored messages": {change: func(c *Cluster, _ *nodev1.KindSchema, stored *storage) {
			old := renewWith(t, `field {name: "note" number: 1 type: TYPE_STRING}`)
			c.Message = func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
				return messageSet{old.FullName(): old}[name], nil
			}
			c.waiting = map[waitingType]Amount{{message: string(old.FullName()), kind: "sink"}: {Timers: 4, Events: 1}}
			c.Stored["other"] = &storage{States: map[string]uint64{string(old.FullName()): stored.GetStates()[sumName]}}
		}, want: []string{"Affects 5 states, 4 timers and 1 waiting event."}},
	} {
		c := giftCluster(t)
		tt.change(c, c.kind("gift"), c.Stored["gift"])
		report, err := c.Judge(Compiled, giftBinary(t, tt.options...))
		if err != nil {
			t.Fatal(err)
		}
		wantChanges(t, name, report.Changes, tt.want...)
	}
}

func TestAppKeepsTheMessagesThatWaitForSinks(t *testing.T) {
	t.Parallel()
	c := &Cluster{History: Load(&nodev1.SchemaHistory{Programs: map[string]*nodev1.ProgramHistory{"bank": {Kinds: map[string]*nodev1.KindHistory{"piggy": {Removed: true}}}}})}
	for _, sender := range []string{"piggy", "another"} {
		row := &recordv1.Row{Source: &recordv1.Ref{Kind: sender}, Destination: &recordv1.Ref{Kind: "pay"}, Event: &recordv1.Payload{Type: "bank.Charge"}}
		c.AddWaiting(nil, []*nodev1.OutboxRow{{Row: row}})
	}
	report, err := c.Judge("bank", giftBinary(t))
	if err != nil {
		t.Fatal(err)
	}
	wantChanges(t, "a request is removed", report.Changes, "!lacks the message. Affects 0 timers and 1 waiting event.")
}

func TestNewUpgradeIsOneWay(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*testingv1.Told]("gift")
	entity.Upgrade(k, func(*testingv1.Sum) *testingv1.Told { return &testingv1.Told{} })
	entity.Handle(k, func(_ *entity.Context, s *testingv1.Told, _ *testingv1.Act) (*testingv1.Told, error) { return s, nil })
	next := Describe(k.Definition())
	for name, tt := range map[string]struct {
		deployed *nodev1.KindSchema
		want     []string
	}{
		"in one step":  {&nodev1.KindSchema{State: sumName}, []string{"the deploy cannot be rolled back"}},
		"in two steps": {&nodev1.KindSchema{State: sumName, FormerStates: []string{toldName}}, nil},
	} {
		d := &kindDiff{cluster: &Cluster{}, def: k.Definition(), old: tt.deployed, next: next}
		d.states()
		wantChanges(t, name, d.changes, tt.want...)
	}
}

func historyOfSchemas(kinds map[string]*nodev1.KindSchema) *History {
	p := &nodev1.ProgramHistory{Kinds: map[string]*nodev1.KindHistory{}, Fingerprint: 1}
	for name, kind := range kinds {
		p.Kinds[name] = &nodev1.KindHistory{Schema: kind}
	}
	return Load(&nodev1.SchemaHistory{Programs: map[string]*nodev1.ProgramHistory{Compiled: p}})
}
