package fair

import (
	"slices"
	"strings"
	"testing"
)

// filled returns a queue of items whose first two letters are their owner.
func filled(items string) *Queue[string] {
	q := &Queue[string]{}
	for item := range strings.FieldsSeq(items) {
		q.Push(item, item[:1], item[1:2])
	}
	return q
}

func wantOrder(t *testing.T, q *Queue[string], want string) {
	t.Helper()
	var got []string
	for item, ok := q.Pop(); ok; item, ok = q.Pop() {
		got = append(got, item)
	}
	if strings.Join(got, " ") != want || q.Len()+len(q.owners)+q.turns.Len() > 0 {
		t.Errorf("popped %v, want %s; %d items and %d owners are left", got, want, q.Len(), len(q.owners))
	}
}

func TestOwnersTakeTurnsAtEachLevel(t *testing.T) {
	q := filled("Ax1 Ax2 Ax3 Ay1 Az1 Bx1 Bx2")
	if got := []int{q.Len(), q.Len("A"), q.Len("A", "x"), q.Len("C", "x")}; !slices.Equal(got, []int{7, 5, 3, 0}) {
		t.Errorf("lengths %v", got)
	}
	if got := slices.Collect(q.Oldest); !slices.Equal(got, []string{"Ax1", "Ay1", "Az1", "Bx1"}) {
		t.Errorf("oldest %v", got)
	}
	wantOrder(t, q, "Ax1 Bx1 Ay1 Bx2 Az1 Ax2 Ax3")
}

func TestAnOwnerThatIsPassedOverKeepsItsPlace(t *testing.T) {
	q := filled("Ax1 Ax2 Bx1 Bx2 Cx1")
	if item, _ := q.PopFunc(func(item string) bool { return item != "Ax1" }); item != "Bx1" {
		t.Errorf("popped %q", item)
	}
	wantOrder(t, q, "Ax1 Cx1 Bx2 Ax2")
}

func TestDeleteFunc(t *testing.T) {
	q := filled("Ax1 Ax2 Bx1 Cx1 Cy2")
	if n := q.DeleteFunc(func(item string) bool { return item[2] == '1' }); n != 3 {
		t.Errorf("deleted %d", n)
	}
	wantOrder(t, q, "Ax2 Cy2")
}

func TestGreedyOwnersLeaveRoomForANewcomer(t *testing.T) {
	const limit = 900
	var used int64
	for _, want := range []int64{600, 200, 67} {
		var held int64
		for Allows(held, used, limit) {
			held, used = held+1, used+1
		}
		if held != want {
			t.Errorf("an owner took %d, want %d", held, want)
		}
	}
}
