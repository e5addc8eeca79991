package cli

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/exitcode"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/readmodel"
	"writ/test/helpers/virtual"
)

func TestJournalsAndProjections(t *testing.T) { virtual.Test(t, testJournalsAndProjections) }

func testJournalsAndProjections(t *testing.T) {
	revision := uint32(2)
	cluster := nodetest.Start(t, 1, func() []entity.Definer { return readmodel.Kinds(revision) }, func(cfg *node.Config) { cfg.Web.API = "on" })
	entitytest.Call(t, cluster.Client(), readmodel.Write(), "j0", &readmodel.Count{Value: 3})
	wants := func(line string, status int, has string) string {
		t.Helper()
		r := call(t, append(strings.Fields(line), "--addr", cluster.Addresses("n1").GRPC)...)
		if r.status != status || !strings.Contains(r.out+r.err, has) {
			t.Fatalf("%s: %v\nwant exit %d with %q", line, r, status, has)
		}
		return r.out + r.err
	}
	serves := func(path, has string) {
		t.Helper()
		awaitText(t, func() string { return getPage(t, cluster.Addresses("n1").HTTP+path) }, has)
	}
	const read = "journal read --kind diary --id j0 "
	words := strings.Fields(wants(read+"--limit 2", 0, "2 read"))
	cursor := words[len(words)-1]
	wants(read+"--json --cursor "+cursor, 0, `{"sequence":3,`)
	wants(read+"--from 9", exitcode.Refused, "3 entries so far")
	wants("journal read --kind digest --id d0", exitcode.Refused, "keeps no journal")
	wants("projections status --kind diary", 1, "not a read model")
	serves("/v1/digest:projection", `"state":"CURRENT"`)
	wants("projections status", 0, "current")
	serves("/v1/diary:journal?id=j0&cursor="+cursor, `[{"sequence":3,`)
	serves("/v1/digest:projection", `"serving_revision":2`)
	serves("/v1/openapi.json", "/v1/diary:journal")

	revision = 1
	cluster.Kill("n1")
	cluster.Restart("n1")
	serves("/console/api/projections", `"state":"STUCK"`)
	wants("projections status", 1, "these functions as revision 3")
	serves("/metrics", `writ_projection_tenants{kind="digest",state="stuck"} 1`)
}

func (o operated) writeDiary(id string, entries int64) {
	o.t.Helper()
	entitytest.Call(o.t, o.Client(), readmodel.Write(), id, &readmodel.Count{Value: entries})
}

func (o operated) awaitReadModel(kind string, state writv1.Projection_State) {
	o.t.Helper()
	testutil.WaitFor(o.t, func(ctx context.Context) (bool, error) {
		p, err := o.Client().Projection(ctx, kind)
		if err == nil && p.GetState() != state {
			err = fmt.Errorf("the read model is {%v}, want %v", p, state)
		}
		return true, err
	})
}

// awaitDigest waits until the read model is current, and a revision has folded these entries of diary j0.
func (o operated) awaitDigest(revision uint32, entries string) {
	o.t.Helper()
	testutil.WaitFor(o.t, func(ctx context.Context) (bool, error) {
		p, err := o.Client().Projection(ctx, "digest")
		if err != nil {
			return false, err
		}
		got := readmodel.Folded("d0", entitytest.Get(o.t, o.Client(), readmodel.Digests, "d0"), time.Now())
		if p.GetState() != writv1.Projection_CURRENT || fmt.Sprint(got.Revisions) != fmt.Sprint([]uint32{revision}) || string(got.Entries["j0"]) != entries {
			return false, fmt.Errorf("the projection is {%v}, and has folded %+v", p, got)
		}
		return true, nil
	})
}

func TestRemoveTenantWithJournals(t *testing.T) { virtual.Test(t, testRemoveTenantWithJournals) }

func testRemoveTenantWithJournals(t *testing.T) {
	revision := uint32(1)
	o := operate(t, 1, func() []entity.Definer { return readmodel.Kinds(revision) })
	o.writeDiary("j0", 3)
	o.awaitDigest(1, "1-3")
	o.Quiesce()
	o.writ("tenants", "remove", "default", "--yes").says(t, 0, "1 of kind diary, 1 of kind digest")
	o.writ("tenants", "remove", "default").says(t, 0, "no entities to delete")

	// A new tenant with that name starts from nothing, and can be rebuilt.
	o.writeDiary("j0", 2)
	o.awaitDigest(1, "1-2")
	revision = 2
	o.Kill("n1")
	o.Restart("n1")
	o.awaitDigest(2, "1-2")
}

// The backup holds a pending reply, whose event waits, and journal entries on their way to the read model.
func TestJournalsAndRepliesAcrossARestore(t *testing.T) {
	virtual.Test(t, testJournalsAndRepliesAcrossARestore)
}

func testJournalsAndRepliesAcrossARestore(t *testing.T) {
	type count = readmodel.Count
	const desks entity.Name[*count] = "desk"
	ask, revision := entity.NewCommand[*count, *count](desks), uint32(1)
	kinds := func() []entity.Definer {
		k := desks.Kind()
		ask.Handle(k, func(c *entity.Context, s, n *count) (*count, error) {
			s.Value++
			c.Emit(entity.To("desk", c.ID()), n)
			return nil, c.ReplyLater(time.Hour)
		})
		entity.On(k, func(c *entity.Context, s, n *count) error {
			ask.Pending(c).Reply(&count{Value: n.GetValue() + s.GetValue()})
			return nil
		})
		return append(readmodel.Kinds(revision), k)
	}
	read := func(o operated, cursor string) (sequences []uint64, next string, _ error) {
		for e, err := range client.ReadJournal(t.Context(), o.Client(), readmodel.Pages(), "j0", client.JournalOptions{Cursor: cursor}) {
			if err != nil {
				return nil, "", err
			}
			sequences, next = append(sequences, e.Sequence), e.Cursor
		}
		return sequences, next, nil
	}
	old, archive := operate(t, 1, kinds), t.TempDir()
	old.writeDiary("j0", 2)
	old.awaitDigest(1, "1-2")
	_, kept, err := read(old, "")
	noError(t, err)
	old.writ("lanes", "pause", "--destination", "digest", "--yes")
	old.writ("lanes", "pause", "--destination", "desk", "--yes")
	old.writeDiary("j0", 1)
	issued := client.SubmitOptions{IssuedAt: time.Now(), NoWait: true}
	testutil.WaitFor(t, func(ctx context.Context) (bool, error) {
		_, _, err := client.Call(ctx, old.Client(), ask, "d", "key", &count{Value: 40}, issued)
		if !strings.Contains(fmt.Sprint(err), "pending until") {
			return false, fmt.Errorf("the reply is not pending: %w", err)
		}
		return true, nil
	})
	old.backUp(archive)
	old.writeDiary("j0", 1)
	_, lost, err := read(old, kept)
	noError(t, err)
	old.Kill("n1")

	dir, _ := restoreBackup(t, archive)
	r := operate(t, 1, kinds, on(dir))
	r.writ("lanes", "resume", "--destination", "digest", "--yes")
	r.writ("lanes", "resume", "--destination", "desk", "--yes")
	r.writ("cluster", "resume")
	issued.NoWait = false
	if reply, _, err := client.Call(t.Context(), r.Client(), ask, "d", "key", &count{Value: 40}, issued); err != nil || reply.GetValue() != 41 {
		t.Errorf("the retry gets {%v}, %v; want the reply of the one execution", reply, err)
	}
	r.writeDiary("j0", 2)
	if sequences, _, err := read(r, kept); err != nil || fmt.Sprint(sequences) != "[3 4 5]" {
		t.Errorf("after a cursor from before the backup: %v, %v", sequences, err)
	}
	if _, _, err := read(r, lost); !strings.Contains(fmt.Sprint(err), "no longer exists") {
		t.Errorf("after the cursor of a lost entry: %v", err)
	}
	r.awaitDigest(1, "1-5")
	revision = 2
	r.Kill("n1")
	r.Restart("n1")
	r.awaitDigest(2, "1-5")
	r.Audit()
}

func TestCheckComparesKinds(t *testing.T) { virtual.Test(t, testCheckComparesKinds) }

func testCheckComparesKinds(t *testing.T) {
	o := operate(t, 1, func() []entity.Definer { return readmodel.Kinds(1) })
	// The cluster knows all of these messages, and stores nothing.
	const diaries entity.Name[*writv1.EntityRef] = "diary"
	k := diaries.Kind()
	entity.NewJournal[*writv1.EntityRef](diaries, "pages").Keep(k)
	entity.On(k, func(_ *entity.Context, _, _ *writv1.EntityRef) error { return nil })
	var out bytes.Buffer
	err := run(t.Context(), []string{"check", "--addr", o.Addresses("n1").GRPC}, []entity.Definer{k}, streams{&out, &out})
	result{out: out.String(), status: exitcode.Of(err)}.says(t, 1,
		"BREAKS  kind diary: its state changes from google.protobuf.Int64Value to writ.v1.EntityRef",
		`BREAKS  kind diary: the event of journal "pages" changes`,
		"warning kind diary: it no longer takes command google.protobuf.Int64Value from clients")

	entitytest.Call(t, o.Client(), readmodel.Write(), "j0", &readmodel.Count{Value: 3})
	addr := "--addr=" + o.Addresses("n1").GRPC
	call(t, "entities", "types", "--kind=diary", addr).says(t, 0, "states", "google.protobuf.Int64Value  1", "entries of journal pages")
	call(t, "entities", "types", "--kind=dairy", addr).says(t, 2, "not registered")
	if r := call(t, "entities", "watch", "--kind=dairy", "--json", addr); r.status == 0 || strings.Count(r.out, "\n") != 1 {
		t.Errorf("the error of a watch is not one line: %v", r)
	}
	out.Reset()
	err = run(t.Context(), []string{"check", addr}, []entity.Definer{k}, streams{&out, &out})
	result{out: out.String(), status: exitcode.Of(err)}.says(t, 1, "Affects 1 state.", "Affects 3 journal entries.")
}
