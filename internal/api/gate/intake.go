package gate

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// intakeBatch is the least number of requests that a busy node handles in each round of Go's scheduler. It is
// generous, because a request that waits here ages without its deadline or a refusal showing it.
const intakeBatch = 256

// intake paces the requests of a busy node. Decoding and refusing them takes CPU time too, so thousands that
// arrive together would otherwise all run before Raft's next heartbeat. It is safe for concurrent use.
type intake struct {
	batch atomic.Int64 // the requests per round; 0 while the node is not busy

	mu      sync.Mutex
	passed  int             // in this round
	waiting []chan struct{} // release runs while this is not empty
}

// pass returns when the request may go on.
func (in *intake) pass() {
	batch := int(in.batch.Load())
	if batch == 0 {
		return
	}
	in.mu.Lock()
	if in.passed < batch && len(in.waiting) == 0 {
		in.passed++
		in.mu.Unlock()
		return
	}
	turn := make(chan struct{})
	in.waiting = append(in.waiting, turn)
	if len(in.waiting) == 1 {
		go in.release()
	}
	in.mu.Unlock()
	<-turn
}

// release lets the other goroutines run, and then one batch of requests, until none is waiting.
func (in *intake) release() {
	for more := true; more; {
		runtime.Gosched()
		in.mu.Lock()
		in.passed = min(len(in.waiting), max(intakeBatch, int(in.batch.Load())))
		for _, turn := range in.waiting[:in.passed] {
			close(turn)
		}
		in.waiting = in.waiting[in.passed:]
		more = len(in.waiting) > 0
		in.mu.Unlock()
	}
}
