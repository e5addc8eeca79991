package purge

import "sync"

// Senders records which kinds have sent events to each kind in a shard. A mark is kept for the window of its sender, so
// this says how often a kind's marks must be swept. The zero value is ready for concurrent use.
type Senders struct {
	mu    sync.Mutex
	pairs map[kindPair]bool
}

type kindPair struct{ source, destination string }

// Add records that a kind has an applied mark from another.
func (s *Senders) Add(source, destination string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pairs == nil {
		s.pairs = map[kindPair]bool{}
	}
	s.pairs[kindPair{source, destination}] = true
}

func (s *Senders) to(destination string) (sources []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for pair := range s.pairs {
		if pair.destination == destination {
			sources = append(sources, pair.source)
		}
	}
	return sources
}
