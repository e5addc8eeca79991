package sample

import "writ/actors/entity"

func init() { later = append(later, diary, digest) } //nolint:gochecknoinits // see later

const diaries entity.Name[*text] = "diary"

func entries() entity.Journal[*text, *text] { return entity.NewJournal[*text](diaries, "entries") }

// diary has a journal and a calendar timer, and is purged after its deletion.
func diary() entity.Definer {
	k := diaries.Kind(entity.PurgeDeleted())
	entries().Keep(k)
	entity.Handle(k, func(c *entity.Context, s, entry *text) (*text, error) {
		entries().Append(c, entry)
		c.SetTimer("monthly", entity.Timer{At: farAhead(), CatchUp: entity.CatchUpOnce, Months: 1, Command: entry})
		s.Reference = entry.GetReference()
		return s, nil
	})
	entity.Handle(k, remove)
	return k
}

// digest is a read model that joins the entries of a diary.
func digest() entity.Definer {
	k := entity.NewKind[*text]("digest")
	entity.Project(k, 1, entity.Fold(entries(),
		func(e entity.JournalEntry[*text]) string { return e.ID },
		func(_ *entity.Context, s, entry *text) error {
			s.Reference += entry.GetReference()
			return nil
		}))
	return k
}
