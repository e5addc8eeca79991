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
	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
)

// Meta is the meta group.
type Meta interface {
	// State is its content as applied here, nil while there is none.
	State() *nodev1.MetaState
	// Note has its leader call Apply, and returns when State holds the change.
	Note(ctx context.Context, req *nodev1.NoteCrashesRequest) error
}

const (
	// sharedMax bounds the counts in the meta group, whose whole state is in each of its entries.
	sharedMax    = 256
	shareTimeout = 5 * time.Second
	sharePause   = 100 * time.Millisecond
)

// Apply changes the counts in a state of the meta group, and drops the oldest.
func (h *Journal) Apply(s *nodev1.MetaState, req *nodev1.NoteCrashesRequest) {
	all := append(slices.DeleteFunc(s.GetCrashes(), func(c *nodev1.CrashCount) bool {
		return h.expired(c) || slices.Contains(req.GetCleared(), c.GetWhat()) ||
			slices.ContainsFunc(req.GetCounts(), func(n *nodev1.CrashCount) bool { return n.GetWhat() == c.GetWhat() && n.GetNode() == c.GetNode() })
	}), req.GetCounts()...)
	slices.SortStableFunc(all, func(a, b *nodev1.CrashCount) int { return cmp.Compare(b.GetLast(), a.GetLast()) })
	s.Crashes = all[:min(len(all), sharedMax)]
}

func (h *Journal) expired(c *nodev1.CrashCount) bool {
	return h.started.Sub(time.Unix(0, c.GetLast())) > crashesKept
}

// Run keeps the file and the meta group up to date until the context ends.
func (h *Journal) Run(ctx context.Context) {
	for {
		h.keepChanges()
		var again <-chan time.Time
		if err := h.share(ctx); err != nil {
			h.log.Debug("the meta group could not be told of crashes", slog.Any("error", err))
			again = time.After(sharePause)
		}
		select {
		case <-ctx.Done():
			return
		case <-h.news:
		case <-again:
		}
	}
}

// share tells the meta group what it does not know yet.
func (h *Journal) share(ctx context.Context) error {
	h.sharing.Lock()
	defer h.sharing.Unlock()
	h.mu.Lock()
	req := &nodev1.NoteCrashesRequest{Cleared: slices.Collect(maps.Keys(h.cleared))}
	for what, c := range h.crashes {
		if !c.Told {
			req.Counts = append(req.Counts, &nodev1.CrashCount{What: what, Node: h.node, Times: uint32(c.Crashes), Last: c.Last.UnixNano()})
		}
	}
	h.mu.Unlock()
	if len(req.GetCleared())+len(req.GetCounts()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	if err := h.meta.Note(ctx, req); err != nil {
		return err
	}
	h.mu.Lock()
	for _, what := range req.GetCleared() {
		delete(h.cleared, what)
	}
	for _, c := range h.crashes {
		c.Told = true
	}
	h.seen = nil
	h.mu.Unlock()
	h.keep()
	return nil
}

// others are the counts of other nodes. The caller holds mu.
func (h *Journal) others() map[string]int {
	if s := h.meta.State(); s != h.seen {
		h.seen = s
		clear(h.shared)
		for _, c := range s.GetCrashes() {
			if own := c.GetNode() == h.node && h.crashes[c.GetWhat()] != nil; !own && !h.cleared[c.GetWhat()] && !h.expired(c) {
				h.shared[c.GetWhat()] += int(c.GetTimes())
			}
		}
	}
	return h.shared
}

// Crashes implements actors.Hands.
func (h *Journal) Crashes(what string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	what = short(what)
	times := h.others()[what]
	if c := h.crashes[what]; c != nil {
		times += c.Crashes
	}
	return times
}

// drop clears the counts of one thing, and reports whether it had any. It does not write: a
// handler's caller waits. The caller holds mu.
func (h *Journal) drop(what string) bool {
	if h.crashes[what] == nil && h.others()[what] == 0 {
		return false
	}
	delete(h.crashes, what)
	delete(h.shared, what)
	h.cleared[what], h.unsaved = true, true
	select {
	case h.news <- struct{}{}:
	default:
	}
	return true
}

// names are the things with a count, in order. The caller holds mu.
func (h *Journal) names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(h.crashes)), maps.Keys(h.others()))
	slices.Sort(names)
	return slices.Compact(names)
}

// List is all that is known, in the order of its name.
func (h *Journal) List() (list []*nodev1.Crash) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, what := range h.names() {
		c := &nodev1.Crash{What: what, Elsewhere: uint32(h.shared[what])}
		if own := h.crashes[what]; own != nil {
			c.Times, c.Last = uint32(own.Crashes), own.Last.UnixNano()
		}
		c.Refused = actors.ClientsCall(what) && c.GetTimes()+c.GetElsewhere() >= actors.DefaultMaxCrashes
		list = append(list, c)
	}
	return list
}

// Forget drops one thing, or with "" all, and reports how many it has dropped.
func (h *Journal) Forget(ctx context.Context, what string) (forgotten int, err error) {
	h.mu.Lock()
	for _, name := range h.names() {
		if (what == "" || name == what) && h.drop(name) {
			forgotten++
		}
	}
	h.mu.Unlock()
	if err := errors.Join(h.save(), h.share(ctx)); err != nil {
		return 0, entity.Errorf(entity.OutcomeUnknown, "node %s has forgotten it but could not store that, and may remember it when it starts: %v", h.node, err)
	}
	h.log.Info("crashes are forgotten", slog.Int("count", forgotten), slog.String("what", what))
	return forgotten, nil
}
