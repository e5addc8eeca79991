package persistence

import (
	"cmp"
	"context"
	"fmt"

	"writ/persistence/internal/audit"
)

// Audit is the result of recounting one shard at one index.
type Audit = audit.Report

// Audit recounts all buckets in one consistent view, recomputes the hashes, and reports every
// inconsistency as a finding. Apply continues meanwhile. An error means only that the audit could not
// be finished.
func (s *Store) Audit(ctx context.Context) (*Audit, error) { return s.audit(ctx, true) }

// Recount is like [Store.Audit], but does not read the idempotency keys in the file. It takes their
// count and hash from the header of each key generation, so its cost does not grow with the deduplication
// window. [Store.Scrub] checks those headers against the keys. Recount is for background work, and pauses as
// [Config.Pace] says.
func (s *Store) Recount(ctx context.Context) (*Audit, error) { return s.audit(ctx, false) }

func (c *contents) audit(ctx context.Context, readKeys bool) (report *Audit, err error) {
	pace := c.cfg.Pace
	if readKeys {
		pace = c.cfg.Yield
	}
	err = c.scanned(ctx, func(s *scan) (err error) {
		s.Pause = c.untilPinned(s, pace())
		if readKeys {
			if err := s.CheckFile(); err != nil {
				return err
			}
		}
		report, err = audit.Run(s.Scan)
		report.Differences = s.differences
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("audit: %w", cmp.Or(ctx.Err(), err))
	}
	return report, nil
}
