package slowness

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// condition changes the measurements of a healthy node in one second. Network is the delay of all its links.
type condition func(node, second int, v *Vitals)

// observe runs detectors for some seconds, and returns each node's status in every second.
func observe(detectors []Detector, seconds int, change condition) [][]Status {
	statuses, now := make([][]Status, len(detectors)), time.Now()
	for second := range seconds {
		now = now.Add(Interval)
		vitals := slices.Repeat([]Vitals{{Sync: ms, CPUDelay: ms, Network: ms, CPUUsed: 0.2, CPULimit: 1, Sent: 1e5}}, len(detectors))
		for i := range vitals {
			change(i, second, &vitals[i])
		}
		for i := range detectors {
			if vitals[i] == (Vitals{}) { // the node is down
				continue
			}
			links := map[string]time.Duration{}
			for j := range detectors {
				links[fmt.Sprint(j)] = max(vitals[i].Network, vitals[j].Network)
			}
			delete(links, fmt.Sprint(i))
			for to, message := range detectors[i].Observe(now, vitals[i], links) {
				detectors[to[0]-'0'].Hear(now, fmt.Sprint(i), message)
			}
			statuses[i] = append(statuses[i], detectors[i].Status())
		}
	}
	return statuses
}

// first applies a change to the first n nodes, from second 30 on.
func first(n int, change func(*Vitals)) condition {
	return func(node, second int, v *Vitals) {
		if node < n && second >= 30 {
			change(v)
		}
	}
}

func slowDisk(v *Vitals) { v.Sync = 200 * ms }

func slowDiskIf(slow func(node, second int) bool) condition {
	return func(node, second int, v *Vitals) {
		if slow(node, second) {
			slowDisk(v)
		}
	}
}

func TestWhoIsSlow(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change condition
		want   []Cause // by node
	}{
		"disk":           {first(1, slowDisk), []Cause{Disk, "", ""}},
		"two of five":    {first(2, slowDisk), []Cause{Disk, Disk, "", "", ""}},
		"two of three":   {first(2, slowDisk), make([]Cause, 3)},
		"one of two":     {first(1, slowDisk), make([]Cause, 2)},
		"all disks":      {first(3, slowDisk), make([]Cause, 3)},
		"somewhat":       {first(1, func(v *Vitals) { v.Sync = 10 * ms }), make([]Cause, 3)},
		"link":           {first(1, func(v *Vitals) { v.Network = 400 * ms }), []Cause{Network, "", ""}},
		"all links":      {first(3, func(v *Vitals) { v.Network = 400 * ms }), make([]Cause, 3)},
		"hot link":       {first(1, func(v *Vitals) { v.Network, v.Sent = 400*ms, 1e8 }), make([]Cause, 3)},
		"busy neighbor":  {first(1, func(v *Vitals) { v.CPUDelay, v.Sync = 60*ms, 60*ms }), []Cause{CPU, "", ""}},
		"small but idle": {first(1, func(v *Vitals) { v.CPUUsed, v.CPULimit = 0.01, 0.1 }), make([]Cause, 3)},
		"hot CPU":        {first(1, func(v *Vitals) { v.CPUDelay, v.Sync, v.Network, v.CPUUsed = 60*ms, 60*ms, 400*ms, 1 }), make([]Cause, 3)},
		"large writes":   {first(1, func(v *Vitals) { v.CPUDelay, v.Sync, v.CPUUsed = 10*ms, 300*ms, 1 }), make([]Cause, 3)},
		"busy, and disk": {first(1, func(v *Vitals) { v.CPUDelay, v.Sync, v.CPUUsed = 10*ms, time.Second, 1 }), []Cause{Disk, "", ""}},
		"short stalls":   {slowDiskIf(func(node, s int) bool { return node == 0 && s%10 < 3 }), []Cause{Disk, "", ""}},
		"rare stalls":    {slowDiskIf(func(node, s int) bool { return node == 0 && s%30 < 3 }), make([]Cause, 3)},
		"stalls in turn": {slowDiskIf(func(node, s int) bool { return s%12/3 == node }), make([]Cause, 3)},
		"a tenth of the CPU, under overload": {func(node, _ int, v *Vitals) {
			v.CPUDelay, v.CPUUsed = 40*ms, 1
			if node == 0 {
				v.CPUUsed, v.CPULimit = 0.1, 0.1
			}
		}, []Cause{CPU, "", ""}},
		"beside a dead node": {func(node, second int, v *Vitals) {
			first(2, slowDisk)(node, second, v)
			first(1, func(v *Vitals) { *v = Vitals{} })(node, second, v)
		}, make([]Cause, 3)},
	} {
		for node, statuses := range observe(make([]Detector, len(tt.want)), 600, tt.change) {
			for second, s := range statuses {
				if want := tt.want[node]; s.Cause != want && (want == "" || second >= 40) {
					t.Errorf("%s: node %d in second %d: got %q (%s), want %q", name, node, second, s.Cause, s.Reason, want)
					break
				}
			}
		}
	}
}

func TestDisksThatAreSlowEverywhereAreReported(t *testing.T) {
	t.Parallel()
	statuses := observe(make([]Detector, 3), 45, first(3, slowDisk))[0]
	if early, late := statuses[33], statuses[44]; early.LongSyncs || !late.LongSyncs {
		t.Errorf("after 4 s: %+v; after 15 s: %+v", early, late)
	}
	starved := func(v *Vitals) { v.CPUDelay, v.Sync, v.CPUUsed = 10*ms, 300*ms, 1 }
	if s := observe(make([]Detector, 3), 45, first(3, starved))[0][44]; s.LongSyncs {
		t.Errorf("the disk is blamed for a lack of CPU time: %+v", s)
	}
}

func TestNodeIsBusyFromItsFirstStarvedSecond(t *testing.T) {
	t.Parallel()
	statuses := observe(make([]Detector, 3), 31, first(3, func(v *Vitals) { v.CPUDelay = 100 * ms }))[0]
	if statuses[29].Busy || !statuses[30].Busy {
		t.Errorf("before: %+v; after: %+v", statuses[29], statuses[30])
	}
}

func TestHoldDoublesWithEachRelapse(t *testing.T) {
	t.Parallel()
	const period = 600
	bad := []int{0, 1, 2, 8}
	statuses := observe(make([]Detector, 3), 9*period, slowDiskIf(func(node, s int) bool {
		return node == 0 && s%period < 8 && slices.Contains(bad, s/period)
	}))
	var minutes []int
	for part := range slices.Chunk(statuses[0], period) {
		minutes = append(minutes, len(slices.DeleteFunc(part, func(s Status) bool { return !s.HandsOver }))/60)
	}
	if want := []int{1, 2, 4, 0, 0, 0, 0, 0, 1}; !slices.Equal(minutes, want) {
		t.Errorf("the holds took %v minutes, want %v", minutes, want)
	}
}

func FuzzHear(f *testing.F) {
	f.Add(new(Detector).Observe(time.Now(), Vitals{Sync: ms}, map[string]time.Duration{"a": ms})["a"])
	f.Fuzz(func(t *testing.T, message []byte) {
		var d Detector
		for now, end := time.Now(), time.Now().Add(2*slowAfter); now.Before(end); now = now.Add(Interval) {
			d.Hear(now, "a", message)
			d.Observe(now, Vitals{Sync: time.Second}, map[string]time.Duration{"a": 0, "b": 0})
		}
		if s := d.Status(); s.Cause != "" {
			t.Errorf("one peer of two has made the node slow: %s", s.Reason)
		}
	})
}

func TestPeersLearnOfASaturatedNode(t *testing.T) {
	peer := observe(make([]Detector, 3), 12, func(node, second int, v *Vitals) {
		v.Saturated = node == 0
		if node == 0 && second >= 5 {
			*v = Vitals{}
		}
	})[1]
	if !peer[2].PeerSaturated || peer[11].PeerSaturated {
		t.Errorf("while it is saturated: %t; long after it has gone silent: %t", peer[2].PeerSaturated, peer[11].PeerSaturated)
	}
}
