package query

import (
	"maps"
	"slices"
)

// upgradedTables returns the sorted names of the kind's tables that are declared with entity.UpgradeTable.
// Such a table can mix old and new message types, so a scan for stored types must read all of its entries.
func (s *Service) upgradedTables(kind string) []string {
	def := s.cfg.Registry.Kind(kind)
	if def == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(def.TableUpgrades))
}

// tables records which message types are stored in the tables of the entity being scanned. It covers
// only the tables that can mix several types (see upgradedTables). It reads all their entries, starting at
// s.entry, and counts each type once per table. If the scan reaches the limit maxScanned, it leaves
// its position in s.entry and returns false.
func (s *storedScan) tables() (done bool, _ error) {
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
