package longlock_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/internal/util/longlock"
)

func TestTimePassesWhileCallersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		once := longlock.OnceValue(func() int {
			<-time.After(time.Hour)
			calls++
			return calls
		})
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				if got := once(); got != 1 {
					t.Errorf("the value is %d, want 1", got)
				}
			})
		}
		callers.Wait()
	})
}
