package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/internal/tools/export"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
)

type tally = wrapperspb.Int64Value

// Each till has as many table entries and journal entries as its state says. The read model adds them up.
const (
	exportTills  entity.Name[*tally]  = "till"
	exportTotals entity.Name[*tally]  = "total"
	exportRows   entity.Table[*tally] = "rows"
)

func exportAdd() entity.Command[*tally, *tally, *tally] {
	return entity.NewCommand[*tally, *tally](exportTills)
}

func exportKinds() []entity.Definer {
	till, total, sales := exportTills.Kind(), exportTotals.Kind(), entity.NewJournal[*tally](exportTills, "sales")
	sales.Keep(till)
	exportAdd().Handle(till, func(c *entity.Context, s, n *tally) (*tally, error) {
		for range n.GetValue() {
			s.Value++
			exportRows.Put(c, fmt.Sprint("\xff", s.GetValue()), s)
			sales.Append(c, s)
		}
		return s, nil
	})
	entity.Project(total, 1, entity.Fold(sales, func(entity.JournalEntry[*tally]) string { return "all" }, func(c *entity.Context, s, n *tally) error {
		s.Value++
		exportRows.Put(c, c.Source().ID, n)
		return nil
	}))
	return []entity.Definer{till, total}
}

func TestExportOfAClusterAndOfItsBackup(t *testing.T) {
	virtual.Test(t, testExportOfAClusterAndOfItsBackup)
}

func testExportOfAClusterAndOfItsBackup(t *testing.T) {
	c, archive, scratch := operate(t, 1, exportKinds, twoShards), t.TempDir(), t.TempDir()
	for id, n := range map[string]int64{"a": 1200, "b": 2, "c": 0} { // more than a page
		entitytest.Call(t, c.Client(), exportAdd(), id, &tally{Value: n})
	}
	c.awaitReadModel("total", writv1.Projection_CURRENT)
	c.Quiesce()
	id := c.backUp(archive)
	sorted := func(res result, summary string) []string {
		t.Helper()
		res.says(t, 0)
		if !strings.Contains(res.err, summary) || strings.Contains(res.err, "WARNING") {
			t.Fatalf("want %q: %s", summary, res.err)
		}
		return slices.Sorted(strings.Lines(res.out))
	}
	const everything = "exported 4 states, 1204 table entries and 1202 journal entries"
	live := sorted(c.writ("export"), everything)
	entitytest.Call(t, c.Client(), exportAdd(), "b", &tally{Value: 1})
	c.backUp(archive)
	if stored := sorted(call(t, "export", "--from", archive, "--backup", id, "--scratch", scratch), everything); !slices.Equal(live, stored) {
		t.Errorf("the backup's export differs from the cluster's")
	}
	for _, want := range []string{
		`{"part":"state","tenant":"default","kind":"till","id":"b","version":1,"type":"google.protobuf.Int64Value","value":"2"}`,
		`{"part":"table","tenant":"default","kind":"till","id":"b","table":"rows","key":"\"\\xff2\"","type":"google.protobuf.Int64Value","value":"2"}`,
		`{"part":"table","tenant":"default","kind":"total","id":"all","table":"rows","key":"a","type":"google.protobuf.Int64Value","value":"1200"}`,
	} {
		if !slices.Contains(live, want+"\n") {
			t.Errorf("the export lacks %s", want)
		}
	}
	var last export.Line
	for line := range strings.Lines(call(t, "export", "--from", archive, "--kind", "till", "--journals").out) {
		var l export.Line
		noError(t, json.Unmarshal([]byte(line), &l))
		if l.Journal != "sales" || l.Time.IsZero() || l.Sequence != 1 && (l.ID != last.ID || l.Sequence != last.Sequence+1) {
			t.Fatalf("%s follows %+v", line, last)
		}
		last = l
	}
	sorted(call(t, "export", "--from", archive, "--tenant", "default", "--kind", "till", "--journals"), "0 table entries and 1203 journal")
	sorted(c.writ("export", "--kind", "total", "--states"), "1 state, 0 table entries")
	if left, _ := os.ReadDir(scratch); len(left) > 0 {
		t.Errorf("the scratch directory still has %v", left)
	}

	call(t, "export", "--from", archive, "--kind", "til").says(t, 1, `no entities of kind "til"; it has: till, total`)
	call(t, "export", "--from", archive, "--tenant", "acme").says(t, 1, `no entities of tenant "acme"`)
	call(t, "export", "--kind", "til", "--addr", c.Addresses("n1").GRPC).says(t, 1, `no kind "til"`)
	call(t, "export", "--at", "2026-03-01T14:30:00Z").says(t, 2, "--at requires --from")
}

// An entity with one small table costs one call.
func TestExportAsksOnceForASmallTable(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const tills = 200
		c := operate(t, 1, exportKinds, twoShards)
		for i := range tills {
			entitytest.Call(t, c.Client(), exportAdd(), fmt.Sprint(i), &tally{Value: 2})
		}
		if res := c.writ("export", "--kind", "till", "--tables"); !strings.Contains(res.err, "400 table entries") {
			t.Error(res.err)
		}
		metrics := getPage(t, c.Addresses("n1").HTTP+"/metrics")
		_, count, _ := strings.Cut(metrics, `writ_requests_total{code="OK",method="writ.v1.CatalogService/Show",protocol="grpc"}`)
		var calls int
		if _, err := fmt.Sscan(count, &calls); err != nil || calls > tills*5/4 { // the first calls do not know the table
			t.Errorf("the export of %d entities has made %d calls: %v", tills, calls, err)
		}
	})
}

// An export of more than a page stops looking for tables if the kind has none, but finds a single one.
func TestExportFindsARareTable(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := operate(t, 1, exportKinds, twoShards)
		for i := range 1010 {
			entitytest.Call(t, c.Client(), exportAdd(), fmt.Sprint(i), &tally{})
		}
		for n, want := range []string{"exported 1011 states, 0 table entries", "exported 1011 states, 1 table entry"} {
			entitytest.Call(t, c.Client(), exportAdd(), "the last", &tally{Value: int64(n)})
			if res := c.writ("export", "--kind", "till", "--states", "--tables"); !strings.Contains(res.err, want) {
				t.Errorf("want %q: %s", want, res.err)
			}
		}
	})
}
