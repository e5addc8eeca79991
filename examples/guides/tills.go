package guides

import (
	"time"

	"writ/actors/entity"
	v1 "writ/examples/guides/proto/store/v1"
)

// Tills record sales.
const Tills entity.Name[*v1.Till] = "till"

// The commands of a till.
var (
	Sell  = entity.NewCommand[*v1.Sale, *v1.Till](Tills)
	Close = entity.NewCommand[*v1.Close, *v1.Till](Tills)
)

// [START journal]

// Sales is a journal that each till keeps.
var Sales = entity.NewJournal[*v1.Sale](Tills, "sales")

// [END journal]

func tills() entity.Definer {
	k := Tills.Kind()
	// [START journal]
	Sales.Keep(k)

	Sell.Handle(k, func(c *entity.Context, s *v1.Till, sale *v1.Sale) (*v1.Till, error) {
		s.TotalMinor += sale.AmountMinor
		Sales.Append(c, sale)
		return s, nil
	})
	// [END journal]

	// [START schedule]
	entity.Singleton(k, "main", "close", entity.Timer{Cron: "0 3 * * *", Zone: "Europe/Berlin", CatchUp: entity.CatchUpAll, Command: &v1.Close{}})

	Close.Handle(k, func(_ *entity.Context, s *v1.Till, _ *v1.Close) (*v1.Till, error) {
		s.TotalMinor = 0
		return s, nil
	}, entity.Private())
	// [END schedule]
	return k
}

// [START project]

// Days is a read model with one entity per date.
const Days entity.Name[*v1.Day] = "day"

// Revenue defines the read model, with the days of a time zone.
func Revenue(revision uint32, zone *time.Location) entity.Definer {
	route := func(e entity.JournalEntry[*v1.Sale]) string { return e.Time.In(zone).Format(time.DateOnly) }
	apply := func(_ *entity.Context, day *v1.Day, sale *v1.Sale) error {
		day.RevenueMinor += sale.AmountMinor
		return nil
	}
	k := Days.Kind()
	entity.Project(k, revision, entity.Fold(Sales, route, apply))
	return k
}

// [END project]
