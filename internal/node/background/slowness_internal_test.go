package background

import (
	"testing"
	"time"
)

func TestDiskIsNotBlamedForOwnWork(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		work             ownWork
		sync             time.Duration
		blamed, compared bool
	}{
		"a wave on an idle node":   {ownWork{share: 8}, time.Second, false, false},
		"a wave beside commands":   {ownWork{share: 0.75, paced: true}, 15 * time.Millisecond, false, true},
		"a wave on a failing disk": {ownWork{share: 0.75, paced: true}, 200 * time.Millisecond, true, true},
		"ordinary cleanup":         {ownWork{share: 0.15, paced: true}, 15 * time.Millisecond, true, true},
		"a slow disk without work": {ownWork{}, time.Second, true, true},
	} {
		blamed := !c.work.explains(c.sync)
		compared := c.work.syncToCompare(c.sync) == c.sync
		if blamed != c.blamed || compared != c.compared {
			t.Errorf("%s: the disk is blamed: %v, and compared with others: %v", name, blamed, compared)
		}
	}
}
