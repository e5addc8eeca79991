package slowness

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Interval is the time between two calls of [Detector.Observe].
const Interval = time.Second

const (
	// A node becomes slow when it has collected slowAfter of evidence. Good intervals take evidence away at
	// 1/forgiveness of the rate at which bad ones add it, so repeated stalls add up. A single pause of the
	// process adds at most maxStep.
	slowAfter   = 5 * time.Second
	forgiveness = 6
	maxStep     = 3 * time.Second
	// firstHold is how long a node stays without leaderships after its last bad interval. The time doubles with
	// each relapse, and starts again from firstHold once the node has been healthy for maxHold.
	firstHold = time.Minute
	maxHold   = 32 * time.Minute
	// A node tells its peers the peakRank-th highest of its last historySize delays, unless the newest are higher.
	// Spikes that all nodes have in turns are then either too rare to add up, or part of the comparison.
	historySize = 20
	peakRank    = 3
	// A node stays busy while it was so in most of its last busySamples intervals. Long syncs count if they have
	// occurred in most of the last syncSamples.
	busySamples, syncSamples = 5, 15
	// staleAfter is how long a peer's message is used.
	staleAfter = 3 * Interval
	// maxPeers limits the messages that are kept between two intervals.
	maxPeers = 1024
)

// Status is the result of the latest interval.
type Status struct {
	// Vitals are the latest measurements. If the node has written nothing, Sync is the last one known.
	Vitals
	// Cause is set while the node is slow, and during the hold that follows. Reason describes it.
	Cause  Cause
	Reason string
	// HandsOver is true if the node must give up its leaderships, and accept none.
	HandsOver bool
	// Busy is true if the node has no CPU time to spare, whatever its peers have.
	Busy bool
	// PeerSaturated is true if a peer has recently said that it is saturated.
	PeerSaturated bool
	// LongSyncs is true if the node's syncs take long, whatever those of its peers take.
	LongSyncs bool
	// DoubtsDisk asks for a write in the next interval, so that an idle node keeps measuring its disk.
	DoubtsDisk bool
}

// message is what a node tells one peer. This is a wire format, with fixed-size fields in big-endian order.
type message struct {
	Link time.Duration // the queueing delay from the sender to this peer, or 0 if it is not known
	Vitals
	LosesLarge bool // the sender's large packets do not reach this peer
}

type peerMessage struct {
	message
	at time.Time
}

// Detector judges one node. The zero value is ready to use, and it is safe for concurrent use.
type Detector struct {
	// KeepLeaderships makes the detector only report slowness, unless the node cannot commit at all. Set it before the first use.
	KeepLeaderships bool

	mu       sync.Mutex
	peers    map[string]peerMessage
	history  []Vitals      // the newest last
	observed time.Time     // the end of the newest interval
	length   time.Duration // of that interval
	evidence time.Duration
	finding  string    // describes the last bad interval of a slow node
	lastSlow time.Time // when that interval was judged
	hold     time.Duration
	stall    string   // see NoteStall
	blockage string   // see NoteBlockage
	blocked  bool     // the hold is due to entries or large packets that do not arrive
	losing   []string // see NoteLargePacketLoss
	status   Status
}

// Status returns the result of the latest interval.
func (d *Detector) Status() Status {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.status
}

// Hear takes a message that a peer's Observe has returned. It ignores one that it cannot read.
func (d *Detector) Hear(now time.Time, peer string, encoded []byte) {
	var m message // the added byte stands for a missing LosesLarge
	if _, err := binary.Decode(append(slices.Clip(encoded), 0), binary.BigEndian, &m); err != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.peers == nil {
		d.peers = map[string]peerMessage{}
	}
	if len(d.peers) < maxPeers {
		d.peers[peer] = peerMessage{m, now}
	}
}

// Observe takes the measurements of the interval that ends now, and returns a message for each peer. The map
// "links" must have an entry for every peer: the queueing delay towards it, or 0 if that is not known.
func (d *Detector) Observe(now time.Time, own Vitals, links map[string]time.Duration) map[string][]byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.peers, func(name string, m peerMessage) bool {
		_, isPeer := links[name]
		return !isPeer || now.Sub(m.at) > staleAfter
	})
	// Judge the previous interval, so that the peers have had time to report trouble that began everywhere.
	if len(d.history) > 0 {
		d.judge(now, d.history[len(d.history)-1], len(links)+1)
		d.length = now.Sub(d.observed)
	}
	if d.stall != "" {
		d.holdFrom(now, Apply, d.stall)
		d.stall = ""
	}
	d.judgeLinks(now, len(links))
	own.Network = d.fastestLink(links)
	d.history, d.observed = append(d.newest(historySize-1), own), now
	own.Sync = cmp.Or(own.Sync, d.status.Sync)
	d.publish(now, own)

	own.Sync = max(own.Sync, d.peak(func(v Vitals) time.Duration { return v.Sync }))
	own.CPUDelay = d.peak(func(v Vitals) time.Duration { return v.CPUDelay })
	own.Network = d.peak(func(v Vitals) time.Duration { return v.Network })
	messages := make(map[string][]byte, len(links))
	for peer, link := range links {
		messages[peer], _ = binary.Append(nil, binary.BigEndian, message{link, own, slices.Contains(d.losing, peer)}) // all fields have fixed sizes
	}
	return messages
}

func (d *Detector) newest(n int) []Vitals { return d.history[max(0, len(d.history)-n):] }

// fastestLink returns the delay of this node's best link, in that link's worse direction. One slow peer
// therefore does not change the result. It returns 0 if no link has been measured.
func (d *Detector) fastestLink(links map[string]time.Duration) (fastest time.Duration) {
	for peer, out := range links {
		if delay := max(out, d.peers[peer].Link); delay > 0 {
			fastest = min(cmp.Or(fastest, delay), delay)
		}
	}
	return fastest
}

// peak returns the value of one delay with which the peers compare theirs.
func (d *Detector) peak(of func(Vitals) time.Duration) time.Duration {
	delays := make([]time.Duration, len(d.history))
	for i, v := range d.history {
		delays[i] = of(v)
	}
	recent := slices.Max(delays[max(0, len(delays)-peakRank):])
	slices.Sort(delays)
	return max(recent, delays[max(0, len(delays)-peakRank)])
}

// compare returns the first cause for which a majority of the nodes is far faster than this one, or "".
func (d *Detector) compare(own Vitals, nodes int) (_ Cause, finding string) {
	var busiest Vitals
	for _, m := range d.peers {
		busiest.CPUUsed, busiest.Sent = max(busiest.CPUUsed, m.CPUUsed), max(busiest.Sent, m.Sent)
	}
	for _, cause := range Causes() {
		var faster []string
		for name, m := range d.peers {
			if own.slowerThan(m.Vitals, busiest, cause) {
				faster = append(faster, name)
			}
		}
		if 2*len(faster) > nodes {
			example := slices.Min(faster)
			return cause, own.describe(cause, example, d.peers[example].Vitals)
		}
	}
	return "", ""
}

// judge weighs one interval, and begins, extends or ends the hold.
func (d *Detector) judge(now time.Time, own Vitals, nodes int) {
	cause, finding := d.compare(own, nodes)
	step, slow := min(d.length, maxStep), d.status.Cause != ""
	d.status.DoubtsDisk = cause == Disk || d.status.DoubtsDisk && own.Sync == 0 || d.status.Cause == Disk
	if cause == "" {
		d.evidence = max(0, d.evidence-step/forgiveness)
		if slow && now.Sub(d.lastSlow) >= d.hold {
			d.status.Cause = ""
		}
		return
	}
	d.evidence = min(slowAfter, d.evidence+step)
	if d.evidence >= slowAfter {
		d.holdFrom(now, cause, finding)
	}
}

// NoteStall makes the node slow from the next interval on, because it has stopped applying the entries of a shard that it leads.
func (d *Detector) NoteStall(finding string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stall = finding
}

// NoteBlockage makes the node slow from the next interval on, because its entries have not reached a majority.
func (d *Detector) NoteBlockage(finding string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.blockage = finding
}

// NoteLargePacketLoss sets the peers that this node's large packets do not reach.
func (d *Detector) NoteLargePacketLoss(peers []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.losing = peers
}

// LargePacketLoss returns the sorted names of the peers whose link with this node loses large packets, in either direction.
func (d *Detector) LargePacketLoss() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lossyLinks()
}

func (d *Detector) lossyLinks() []string {
	peers := slices.Clone(d.losing)
	for name, m := range d.peers {
		if m.LosesLarge {
			peers = append(peers, name)
		}
	}
	slices.Sort(peers)
	return slices.Compact(peers)
}

// judgeLinks holds a node that could not commit as a leader.
func (d *Detector) judgeLinks(now time.Time, peers int) {
	finding := d.blockage
	if lossy := d.lossyLinks(); 2*len(lossy) > peers {
		finding = fmt.Sprintf("its links with %s lose large packets (check the MTU)", strings.Join(lossy, ", "))
	}
	if finding != "" {
		d.holdFrom(now, Network, finding)
	}
	d.blockage, d.blocked = "", finding != "" || d.blocked && d.status.Cause != ""
}

// holdFrom begins or extends the hold.
func (d *Detector) holdFrom(now time.Time, cause Cause, finding string) {
	switch {
	case d.status.Cause != "":
	case d.KeepLeaderships || now.Sub(d.lastSlow) > d.hold+maxHold:
		d.hold = firstHold
	default:
		d.hold = min(2*d.hold, maxHold)
	}
	d.status.Cause, d.finding, d.lastSlow = cause, finding, now
}

// mostly reports whether a condition has held in most of the last n intervals.
func (d *Detector) mostly(n int, holds func(Vitals) bool) bool {
	count := 0
	for _, v := range d.newest(n) {
		if holds(v) {
			count++
		}
	}
	return 2*count > n
}

func (d *Detector) publish(now time.Time, own Vitals) {
	s := &d.status
	s.PeerSaturated = false
	for _, m := range d.peers {
		s.PeerSaturated = s.PeerSaturated || m.Saturated
	}
	s.Busy, s.LongSyncs = own.busy() || d.mostly(busySamples, Vitals.busy), d.mostly(syncSamples, Vitals.longSync)
	s.Vitals, s.HandsOver, s.Reason = own, s.Cause != "" && (d.blocked || !d.KeepLeaderships), ""
	if s.Cause == "" {
		return
	}
	s.Reason = d.finding
	if ago := now.Sub(d.lastSlow); ago > slowAfter {
		s.Reason += fmt.Sprintf(" (last seen %v ago)", ago.Round(time.Second))
	}
	if s.HandsOver {
		s.Reason += fmt.Sprintf("; it hands over its leaderships until it has been healthy for %v", d.hold)
	} else {
		s.Reason += "; it keeps its leaderships because of --keep-leading-when-slow"
	}
}
