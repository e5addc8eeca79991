package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSnapshotsYieldToCommits(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		harmless    float64 // the share of the link above which commits suffer
		least, most float64
	}{
		"commits do not notice":  {2, 0.99, 1.01},
		"commits share the link": {0.8, 0.6, 0.8},
		"commits are slow":       {0, 0.24, 0.3},
	} {
		synctest.Test(t, func(t *testing.T) {
			const periods, chunksPerPeriod = 100, 100 // the link carries a chunk per millisecond
			var p snapshotPace
			p.commits.add(2 * time.Millisecond)
			p.adjust(time.Now())
			mean := 0.0
			for range periods {
				share, commit := 0.0, 2*time.Millisecond
				for began := time.Now(); time.Since(began) < chunksPerPeriod*time.Millisecond; share += 1.0 / chunksPerPeriod {
					<-time.After(time.Millisecond)
					p.yield(t.Context(), 32<<10)
				}
				if share > tt.harmless {
					commit = 50 * time.Millisecond
				}
				p.commits.add(commit)
				p.adjust(time.Now())
				mean += share / periods
			}
			if mean < tt.least || mean > tt.most {
				t.Errorf("%s: the snapshot has used %.2f of the link, want %v to %v", name, mean, tt.least, tt.most)
			}
		})
	}
}
