package mesh

import (
	"context"
	"log/slog"
	"slices"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

const (
	// largeProbe fills a jumbo frame, and smallProbe passes any link.
	largeProbe, smallProbe = 9000, 16
	// sizeRounds is the number of rounds from one check of a healthy link's packet size to the next.
	sizeRounds  = 5
	sizeTimeout = 2500 * time.Millisecond
	// lossyAfter is how many large probes in a row must fail while small ones pass.
	lossyAfter = 3
)

// sizeCheck tracks whether a direct link drops large packets, as one does whose MTU is smaller than its ends assume.
type sizeCheck struct {
	running  bool
	skip     int // the rounds until the next check
	failures int
}

// LosingLargePackets returns the sorted names of the peers that this node's small packets reach, but not its large ones.
func (m *Mesh) LosingLargePackets() (peers []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links {
		if l.size.failures >= lossyAfter && l.state == nodev1.Link_DIRECT {
			peers = append(peers, l.node)
		}
	}
	slices.Sort(peers)
	return peers
}

// sizeCheckDue counts a round, and reports whether the caller must call checkSize.
func (m *Mesh) sizeCheckDue(l *link) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l.port != nodev1.Link_RAFT || l.state != nodev1.Link_DIRECT || l.size.running {
		return false
	}
	l.size.skip--
	l.size.running = l.size.skip <= 0
	return l.size.running
}

func (m *Mesh) checkSize(ctx context.Context, l *link) {
	passes := func(bytes int) bool {
		ctx, cancel := context.WithTimeout(ctx, sizeTimeout)
		defer cancel()
		return m.transport.ProbeSize(ctx, l.address, bytes) == nil
	}
	large := passes(largeProbe)
	onlySmall := !large && passes(smallProbe) // a frozen or starting peer reacts to neither
	m.mu.Lock()
	defer m.mu.Unlock()
	before := l.size.failures
	l.size = sizeCheck{skip: sizeRounds}
	switch {
	case onlySmall:
		l.size = sizeCheck{failures: before + 1}
	case !large && before >= lossyAfter:
		l.size.failures = before
	}
	if l.size.failures == lossyAfter && before < lossyAfter {
		m.log.Warn("large packets to a node are lost: check the MTU of the path", slog.String("peer", l.node))
	} else if large && before >= lossyAfter {
		m.log.Info("large packets reach a node again", slog.String("peer", l.node))
	}
}
