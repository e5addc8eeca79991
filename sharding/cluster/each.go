package cluster

import (
	"sync"
	"sync/atomic"
)

// each calls do(0) to do(n-1) concurrently, and waits for all calls.
func each(n int, do func(int)) {
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() { do(i) })
	}
	group.Wait()
}

// eachOf is like each, but runs at most limit calls at a time.
func eachOf(n, limit int, do func(int)) {
	var next atomic.Int64
	each(min(n, limit), func(int) {
		for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
			do(i)
		}
	})
}
