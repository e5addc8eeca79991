// Package readmodel has a journal and a read model whose state shows exactly how it was folded,
// for the tests that judge rebuilds with [check.Projection].
package readmodel

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/entity"
	"writ/test/check"
)

// Count is a diary's length, the number of entries to write, and an entry's own number.
type Count = wrapperspb.Int64Value

// Diaries keep a journal, which goes to one of two Digests.
const (
	Diaries entity.Name[*Count]           = "diary"
	Digests entity.Name[*structpb.Struct] = "digest"
)

// Write appends entries, and replies with the diary's length.
func Write() entity.Command[*Count, *Count, *Count] {
	return entity.NewCommand[*Count, *Count](Diaries)
}

// Pages is the journal.
func Pages() entity.Journal[*Count, *Count] { return entity.NewJournal[*Count](Diaries, "pages") }

// DigestOf is where a diary's entries go.
func DigestOf(diary string) string { return fmt.Sprint("d", diary[len(diary)-1]%2) }

// revisionPrefix begins the fields of a digest that name a revision which has touched it.
const revisionPrefix = "revision "

// Kinds are those of a binary with these revisions.
func Kinds(revisions ...uint32) []entity.Definer {
	diary, digest := Diaries.Kind(), Digests.Kind()
	Pages().Keep(diary)
	Write().Handle(diary, func(c *entity.Context, s, n *Count) (*Count, error) {
		for range n.GetValue() {
			s.Value++
			Pages().Append(c, s)
		}
		return s, nil
	})
	route := func(e entity.JournalEntry[*Count]) string { return DigestOf(e.ID) }
	for _, revision := range revisions {
		entity.Project(digest, revision, entity.Fold(Pages(), route, func(c *entity.Context, s *structpb.Struct, n *Count) error {
			if s.Fields == nil {
				s.Fields = map[string]*structpb.Value{}
			}
			heard := check.Heard(s.GetFields()[c.Source().ID].GetStringValue())
			s.Fields[c.Source().ID] = structpb.NewStringValue(string(heard.Add(n.GetValue())))
			s.Fields[fmt.Sprint(revisionPrefix, revision)] = structpb.NewBoolValue(true)
			return nil
		}))
	}
	return []entity.Definer{diary, digest}
}

// Folded describes a read that has just ended.
func Folded(id string, state *structpb.Struct, begin time.Time) check.Folded {
	read := check.Folded{Entity: id, Begin: begin, End: time.Now(), Entries: map[string]check.Heard{}}
	for name, value := range state.GetFields() {
		if number, ok := strings.CutPrefix(name, revisionPrefix); ok {
			revision, _ := strconv.ParseUint(number, 10, 32)
			read.Revisions = append(read.Revisions, uint32(revision))
		} else {
			read.Entries[name] = check.Heard(value.GetStringValue())
		}
	}
	slices.Sort(read.Revisions)
	return read
}
