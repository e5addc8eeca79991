package entitytest

// tendJournals does a round of the work on read models and retention, and reports whether more
// can be done at once.
func (w *World) tendJournals() bool {
	n := w.node.Load()
	if !n.journals.Used() {
		return false
	}
	return n.catalog.TendJournals(n.leadership.Context()) || n.leadership.Context().Err() != nil
}
