package replica

import (
	"reflect"
	"testing"
)

func TestTimelineKeepsALongGapThroughManyRestarts(t *testing.T) {
	t.Parallel()
	line := timeline{Last: 1000}
	for next := uint64(1_000_000); next < 1_001_000; next += 10 {
		line.restart(next)
		line.Last = next + 5
	}
	if !line.lacks(peerStamp{Stamp: 500_000}) || !line.lacks(peerStamp{Stamp: line.Last - 7}) || len(line.Breaks) > recentBreaks+longBreaks {
		t.Errorf("%+v", line)
	}
	for run := uint64(1_000_000); run < 1_001_000; run += 10 {
		if own := (peerStamp{Stamp: run + 3, Run: run}); line.lacks(own) || line.ranBeside(own) {
			t.Errorf("it disowns %+v", own)
		}
	}
	if other := (peerStamp{Stamp: line.Last, Run: line.Last - 1}); !line.ranBeside(other) {
		t.Errorf("it owns %+v", other)
	}
}

func TestCompareStamps(t *testing.T) {
	t.Parallel()
	// One process has run from 10 to 20, and another from 30 to 40.
	line := timeline{Last: 40, Breaks: [][2]uint64{{0, 10}, {20, 30}}}
	seen := func(stamp, run uint64) *history { return &history{line, peerStamp{Stamp: stamp, Run: run}} }
	current, beyond, inGap, beside := seen(40, 30), seen(41, 30), seen(25, 22), seen(35, 33)
	for name, c := range map[string]struct {
		self, peer *history
		want       verdict
	}{
		"strangers":                           {seen(0, 0), seen(0, 0), sharedHistory},
		"both are current":                    {current, current, sharedHistory},
		"the edges of a gap":                  {seen(20, 10), seen(30, 30), sharedHistory},
		"stamps of unknown processes":         {seen(35, 0), seen(15, 0), sharedHistory},
		"the peer is not checked":             {current, nil, sharedHistory},
		"this node lacks its end":             {beyond, current, selfIsOlder},
		"this node has run on as a copy":      {inGap, current, selfIsOlder},
		"an unchecked peer is still believed": {beyond, nil, selfIsOlder},
		"the peer lacks its end":              {current, beyond, peerIsOlder},
		"the peer has run on as a copy":       {current, inGap, peerIsOlder},
		"each lacks a stamp":                  {beyond, inGap, forkedHistory},
		"this node has run twice at once":     {beside, nil, forkedHistory},
		"the peer has run twice at once":      {current, beside, forkedHistory},
		"such a peer accuses this node":       {beyond, beside, forkedHistory},
		"such a node accuses the peer":        {beside, beyond, forkedHistory},
	} {
		if got := compareStamps(*c.self, c.peer); got != c.want {
			t.Errorf("%s: the verdict is %d, want %d", name, got, c.want)
		}
	}
}

func FuzzSelfReport(f *testing.F) {
	f.Add(selfReport{timeline{9, [][2]uint64{{0, 3}, {5, 8}}}, 1, 2}.encode())
	f.Add([]byte{1, 2, 3, 0xff, 0xff, 0xff, 0xff, 0x7f})
	f.Fuzz(func(t *testing.T, b []byte) {
		if c := decodeSelfReport(b); !reflect.DeepEqual(decodeSelfReport(c.encode()), c) || len(c.Breaks) > len(b) {
			t.Errorf("%+v", c)
		}
	})
}
