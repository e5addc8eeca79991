package kafka

import (
	"maps"
	"sync"
)

// progress compares a reader's positions with the high watermarks that the brokers report. All maps hold
// offsets by partition. It is safe for concurrent use.
type progress struct {
	mu   sync.Mutex
	next map[int32]int64 // no unread record lies below these offsets
	ends map[int32]int64 // the latest high watermarks
	// goal is the sample that the reader must reach to be caught up, or nil while it waits for one. It stays
	// fixed until then, because the reader of a busy topic may never reach the latest sample.
	goal map[int32]int64
}

func newProgress() *progress {
	return &progress{next: map[int32]int64{}, ends: map[int32]int64{}}
}

// position returns a partition's next offset, and whether that partition is being read.
func (p *progress) position(partition int32) (next int64, reading bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next, reading = p.next[partition]
	return next, reading
}

func (p *progress) advance(partition int32, next int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next[partition] = max(p.next[partition], next)
}

// sampled records high watermarks. Only a sample of all partitions can become the goal.
func (p *progress) sampled(ends map[int32]int64, complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.Copy(p.ends, ends)
	if complete && p.goal == nil {
		p.goal = maps.Clone(ends)
	}
	for partition, goal := range p.goal { // an unclean election can remove unread records
		p.goal[partition] = min(goal, p.ends[partition])
	}
}

// passGoal reports whether the reader has reached its goal. It does so only once for each goal.
func (p *progress) passGoal() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.goal == nil || p.distanceTo(p.goal) > 0 {
		return false
	}
	p.goal = nil
	return true
}

func (p *progress) remaining() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.distanceTo(p.ends)
}

func (p *progress) distanceTo(ends map[int32]int64) (offsets uint64) {
	for partition, end := range ends {
		offsets += uint64(max(0, end-p.next[partition]))
	}
	return offsets
}
