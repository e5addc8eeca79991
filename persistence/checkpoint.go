package persistence

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
)

const (
	// auditsKept is the number of recent audits whose state hash is remembered.
	auditsKept = 16
	// hashesKept is the number of recent entries whose state hash is remembered, for comparison with
	// the hash of a new leader.
	hashesKept = 64
	// differencesKept limits how many mismatches between this replica's state hash and a new leader's are
	// remembered.
	differencesKept = 16
)

// audits holds the state hashes that a store remembers for comparison with other replicas. It is kept in
// memory only, and is not part of the shard's replicated data.
type audits struct {
	due         []string // the audits that have a Checkpoint record in the log entry being applied
	checkpoints []checkpoint
	hashes      [hashesKept]checkpoint // by index, modulo hashesKept
	differences []string
}

type checkpoint struct {
	audit string
	index uint64
	hash  uint64
}

// remember records the hash of the shard's state after the log entry with the given index. The entry may
// contain Checkpoint records, by which audits request that hash. In that case, remember also saves the hash
// under the name of each such audit, and returns true.
func (a *audits) remember(index, hash uint64) bool {
	a.hashes[index%hashesKept] = checkpoint{index: index, hash: hash}
	if len(a.due) == 0 {
		return false
	}
	for _, audit := range a.due {
		a.checkpoints = append(a.checkpoints, checkpoint{audit: audit, index: index, hash: hash})
	}
	if over := len(a.checkpoints) - auditsKept; over > 0 {
		a.checkpoints = append(a.checkpoints[:0], a.checkpoints[over:]...)
	}
	a.due = a.due[:0]
	return true
}

// compare checks the state hash in a new leader's TermStart record against this replica's hash at the same
// index. It only reports a difference and does not refuse the record, because all replicas must apply the
// record in the same way.
func (a *audits) compare(t *logentry.TermStart, cfg Config) {
	known := a.hashes[t.Index%hashesKept]
	// Skip index 0, because an unused element of a.hashes also has index 0 and would appear to match.
	if len(t.Hash) == 0 || t.Index == 0 || known.index != t.Index || bytes.Equal(codec.HashBytes(known.hash), t.Hash) {
		return
	}
	text := fmt.Sprintf("content differs from that of leader %s at index %d: %016x here, %x there",
		t.Node, t.Index, known.hash, t.Hash)
	cfg.Logger.Error("replicas differ", slog.Uint64("shard", uint64(cfg.Shard)), slog.String("difference", text))
	if len(a.differences) < differencesKept {
		a.differences = append(a.differences, text)
	}
}

// WaitCheckpoint waits until the Checkpoint record of the named audit is applied. It returns that record's
// log index and the state hash at that index. The store remembers only the last 16 checkpoints, and none
// across a restart, so ctx should have a deadline.
func (s *Store) WaitCheckpoint(ctx context.Context, audit string) (index uint64, hash []byte, err error) {
	for {
		s.mu.RLock()
		updated, err := s.updated, cmp.Or(s.usable(), s.checkSeal())
		for _, c := range s.audits.checkpoints {
			if c.audit == audit {
				index, hash = c.index, codec.HashBytes(c.hash)
			}
		}
		s.mu.RUnlock()
		switch {
		case hash != nil:
			return index, hash, nil
		case err != nil:
			return 0, nil, err
		}
		select {
		case <-updated:
		case <-ctx.Done():
			return 0, nil, ctx.Err()
		}
	}
}
