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

func FuzzSelfReport(f *testing.F) {
	f.Add(selfReport{timeline{9, [][2]uint64{{0, 3}, {5, 8}}}, 1, 2}.encode())
	f.Add([]byte{1, 2, 3, 0xff, 0xff, 0xff, 0xff, 0x7f})
	f.Fuzz(func(t *testing.T, b []byte) {
		if c := decodeSelfReport(b); !reflect.DeepEqual(decodeSelfReport(c.encode()), c) || len(c.Breaks) > len(b) {
			t.Errorf("%+v", c)
		}
	})
}
