package query

import (
	"maps"
	"slices"

	"writ/internal/entityext"
)

// upgradedTables returns the sorted names of a kind's tables that have an entity.UpgradeTable. The entries of
// such a table can have different types, so all of them must be read.
func (s *Service) upgradedTables(kind string) []string {
	def := s.cfg.Registry.Kind(kind)
	if def == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(entityext.Of(def).TableUpgrades))
}

// mixedTables reads all entries of the current entity's upgraded tables (see upgradedTables), starting at
// s.entry, and counts each message type once per table. If it reaches the limit maxScanned, it saves its
// position in s.entry and returns false.
func (s *storedScan) mixedTables() (done bool, _ error) {
	for _, table := range s.upgraded(s.at.Kind) {
		for s.entry = max(s.entry, table+"\x00"); s.entry < table+"\x01"; s.scanned++ {
			if s.scanned >= maxScanned {
				return false, nil
			}
			e, err := s.store.FirstEntry(s.at, s.entry, table+"\x01")
			if err != nil {
				return false, err
			}
			if e == nil {
				break
			}
			if seen := table + " " + e.Type; !slices.Contains(s.seen, seen) {
				s.seen = append(s.seen, seen)
				countTable(s.found.kind(s.at.Kind), table, e.Type, 1)
			}
			s.entry = e.Key + "\x00"
		}
	}
	s.entry, s.seen = "", nil
	return true, nil
}
