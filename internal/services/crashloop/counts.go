package crashloop

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"writ/actors"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// Meta gives access to the meta group.
type Meta interface {
	// State returns the meta state as this node has applied it, or nil if there is none yet.
	State() *nodev1.MetaState
	// Note sends changes of crash counts to the meta group's leader, which stores them with Journal.Apply. It
	// returns once the local meta state includes them.
	Note(ctx context.Context, req *nodev1.NoteCrashesRequest) error
}

const (
	// maxShared limits the number of crash counts in the meta state, which every node holds in memory.
	maxShared    = 256
	shareTimeout = 5 * time.Second
	sharePause   = 100 * time.Millisecond
)

// Apply updates the crash counts in a meta state. If there are too many, it drops the oldest.
func (j *Journal) Apply(s *nodev1.MetaState, req *nodev1.NoteCrashesRequest) {
	all := append(slices.DeleteFunc(s.GetCrashes(), func(c *nodev1.CrashCount) bool {
		return j.expired(c) || slices.Contains(req.GetCleared(), c.GetWhat()) ||
			slices.ContainsFunc(req.GetCounts(),
				func(n *nodev1.CrashCount) bool { return n.GetWhat() == c.GetWhat() && n.GetNode() == c.GetNode() })
	}), req.GetCounts()...)
	slices.SortStableFunc(all, func(a, b *nodev1.CrashCount) int { return cmp.Compare(b.GetLast(), a.GetLast()) })
	s.Crashes = all[:min(len(all), maxShared)]
}

func (j *Journal) expired(c *nodev1.CrashCount) bool {
	return j.started.Sub(time.Unix(0, c.GetLast())) > crashRetention
}

// Run writes changes of the crash counts to this node's file and to the meta group, until the context ends.
func (j *Journal) Run(ctx context.Context) {
	for {
		j.keepChanges()
		var again <-chan time.Time
		if err := j.share(ctx); err != nil {
			j.log.Debug("the meta group could not be told of crashes", slog.Any("error", err))
			again = time.After(sharePause)
		}
		select {
		case <-ctx.Done():
			return
		case <-j.wake:
		case <-again:
		}
	}
}

// share sends this node's unreported crash counts to the meta group, along with the names of the messages
// whose counts were cleared.
func (j *Journal) share(ctx context.Context) error {
	j.sharing.Lock()
	defer j.sharing.Unlock()
	j.mu.Lock()
	req := &nodev1.NoteCrashesRequest{Cleared: slices.Collect(maps.Keys(j.cleared))}
	for what, c := range j.crashes {
		if !c.Told {
			req.Counts = append(req.Counts,
				&nodev1.CrashCount{What: what, Node: j.node, Times: uint32(c.Crashes), Last: c.Last.UnixNano()})
		}
	}
	j.mu.Unlock()
	if len(req.GetCleared())+len(req.GetCounts()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	if err := j.meta.Note(ctx, req); err != nil {
		return err
	}
	j.mu.Lock()
	for _, what := range req.GetCleared() {
		delete(j.cleared, what)
	}
	for _, c := range j.crashes {
		c.Told = true
	}
	j.sharedFrom = nil
	j.mu.Unlock()
	j.keep()
	return nil
}

// others returns the crash counts that are stored in the meta group, summed by message. It leaves out expired
// and cleared counts. It also leaves out this node's own count for a message if j.crashes has that count, so
// that callers can add j.crashes to the result without counting a crash twice. The caller holds mu.
func (j *Journal) others() map[string]int {
	if s := j.meta.State(); s != j.sharedFrom {
		j.sharedFrom = s
		clear(j.shared)
		for _, c := range s.GetCrashes() {
			if own := c.GetNode() == j.node && j.crashes[c.GetWhat()] != nil; !own && !j.cleared[c.GetWhat()] &&
				!j.expired(c) {
				j.shared[c.GetWhat()] += int(c.GetTimes())
			}
		}
	}
	return j.shared
}

// Crashes implements actors.InFlightJournal.
func (j *Journal) Crashes(what string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	what = short(what)
	times := j.others()[what]
	if c := j.crashes[what]; c != nil {
		times += c.Crashes
	}
	return times
}

// drop clears the counts of one message, and reports whether it had any. It does not write the file, because
// that would delay the response to a call; Run writes it later. The caller holds mu.
func (j *Journal) drop(what string) bool {
	if j.crashes[what] == nil && j.others()[what] == 0 {
		return false
	}
	delete(j.crashes, what)
	delete(j.shared, what)
	j.cleared[what], j.unsaved = true, true
	select {
	case j.wake <- struct{}{}:
	default:
	}
	return true
}

// names returns the sorted names of the messages that have a crash count. The caller holds mu.
func (j *Journal) names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(j.crashes)), maps.Keys(j.others()))
	slices.Sort(names)
	return slices.Compact(names)
}

// List returns all known crash counts, sorted by message.
func (j *Journal) List() (list []*nodev1.Crash) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, what := range j.names() {
		c := &nodev1.Crash{What: what, Elsewhere: uint32(j.shared[what])}
		if own := j.crashes[what]; own != nil {
			c.Times, c.Last = uint32(own.Crashes), own.Last.UnixNano()
		}
		c.Refused = actors.ClientsCall(what) && c.GetTimes()+c.GetElsewhere() >= actors.DefaultMaxCrashes
		list = append(list, c)
	}
	return list
}

// Forget clears the count of crashes that occurred while the named message was being handled. An empty name
// selects all messages. Forget returns the number of messages whose counts it has cleared.
func (j *Journal) Forget(ctx context.Context, what string) (forgotten int, err error) {
	j.mu.Lock()
	for _, name := range j.names() {
		if (what == "" || name == what) && j.drop(name) {
			forgotten++
		}
	}
	j.mu.Unlock()
	if err := errors.Join(j.save(), j.share(ctx)); err != nil {
		return 0, model.Errorf(model.OutcomeUnknown,
			"node %s has forgotten it but could not store that, and may remember it when it starts: %v", j.node, err)
	}
	j.log.Info("crashes are forgotten", slog.Int("count", forgotten), slog.String("what", what))
	return forgotten, nil
}
