package cluster

import (
	"sync"
	"sync/atomic"
)

// each runs do(0) … do(n-1) at the same time and waits for all.
func each(n int, do func(int)) {
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() { do(i) })
	}
	group.Wait()
}

// eachOf is each with a limit on the calls at the same time.
func eachOf(n, limit int, do func(int)) {
	var next atomic.Int64
	each(min(n, limit), func(int) {
		for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
			do(i)
		}
	})
}
