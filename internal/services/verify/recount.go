package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// startupPeriod is the time after a replica has opened in which a scrub does not lead to a recount. Every crash is
// followed by a scrub.
//
// A recount then would take much of a network volume's operations when the node needs them most.
const startupPeriod = time.Hour

// recountsApart is the time after which a recount with findings is repeated, as a multiple of its duration.
const recountsApart = 50

// recount is the result of the last recount of a replica. Auditor.mu guards it.
type recount struct {
	// covered is the time up to which scrubs need no further recount.
	covered time.Time

	content       string // see contentOf
	finished      time.Time
	took          time.Duration
	index         uint64
	effects, keys uint64
	findings      []string
}

// contentOf returns a text that changes whenever a shard's data does. Unlike the state hash, it ignores the log time,
// which elections and idle shards advance.
func contentOf(store *persistence.Store) string {
	meta := store.Meta()
	return fmt.Sprint(meta.GetHashes(), meta.GetCounters().GetChanges(), meta.GetCounters().GetKeysLive())
}

// due reports whether a replica must be recounted in the background, given its content and the end of its last scrub.
// A recount follows each scrub, so that an election causes none, and the disk rests between two scrubs. One with
// findings is repeated sooner, to notice a repair.
func (c *recount) due(content string, scrubbed, now time.Time) bool {
	if content == c.content {
		c.cover(scrubbed)
		return false
	}
	return scrubbed.After(c.covered) || len(c.findings) > 0 && now.Sub(c.finished) >= recountsApart*c.took
}

func (c *recount) cover(until time.Time) {
	if until.After(c.covered) {
		c.covered = until
	}
}

// recountOf returns a replica's entry, which it creates if necessary. The caller holds mu.
func (a *Auditor) recountOf(r *replica.Replica) *recount {
	if a.recounts[r] == nil {
		a.recounts[r] = &recount{covered: time.Now().Add(startupPeriod)}
	}
	return a.recounts[r]
}

func (a *Auditor) lastRecount(r *replica.Replica) recount {
	a.mu.Lock()
	defer a.mu.Unlock()
	return *a.recountOf(r)
}

func (a *Auditor) recountDue(r *replica.Replica, store *persistence.Store) bool {
	content := contentOf(store)
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.recountOf(r).due(content, r.Checked(), time.Now())
}

// recount recomputes a replica's counters from its stored data with the function count, and records the result. It
// needs no leadership, and has no time limit.
func (a *Auditor) recount(
	ctx context.Context, r *replica.Replica, store *persistence.Store, count func(context.Context) (*persistence.Audit, error),
) (*persistence.Audit, error) {
	began := time.Now()
	content := contentOf(store)
	found, err := count(ctx)
	if err != nil {
		return nil, err
	}
	keys := found.KeysLive + found.KeysExpired
	findings := slices.Clone(found.Findings)
	if found.Effects != keys {
		findings = append(findings, fmt.Sprintf("effects %d, keys %d", found.Effects, keys))
	}
	a.metrics.rounds.Inc()
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.recountOf(r)
	if c.finished.Add(-c.took).After(began) { // a later recount has overtaken this one
		return found, nil
	}
	for _, finding := range findings {
		if !slices.Contains(c.findings, finding) {
			a.count(r.Shard(), Recount, finding)
		}
	}
	a.metrics.phantoms.Add(float64(excess(excess(found.Effects, keys), excess(c.effects, c.keys))))
	*c = recount{
		covered: c.covered, content: content, finished: time.Now(), took: time.Since(began),
		index: found.Index, effects: found.Effects, keys: keys, findings: findings,
	}
	c.cover(began)
	return found, nil
}

// addCounts adds the result of a recount to a response.
func addCounts(res *nodev1.AuditShardResponse, found *persistence.Audit) {
	res.Index = found.Index
	res.Entities = found.Entities
	res.KeysLive, res.KeysExpired = found.KeysLive, found.KeysExpired
	res.Effects = found.Effects
	res.RowsNumbered, res.RowsPending, res.RowsSkipped = found.Numbered, found.Pending, found.Skipped
	res.LanesParked = found.Parked
	res.Applied = found.Applied
	// found.Differences lists past cases in which a new leader's state hash differed from this replica's. The cause may
	// have been repaired since, so they are shown here, but not stored or counted as findings.
	res.Findings = slices.Concat(found.Differences, found.Findings)
}
