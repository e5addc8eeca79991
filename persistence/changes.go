package persistence

// ChangeNumber is the number of the last change that was applied. It is the same on every
// replica at the same index.
func (s *Store) ChangeNumber() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.meta.Counters.Changes
}
