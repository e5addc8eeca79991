package remote

import (
	"time"

	"writ/base/fair"
	"writ/base/workerproto"
)

const (
	// maxFetching limits the large replies on their way from one worker, behind which its other frames wait.
	maxFetching = 2
	// maxReplyHold is how long a reply that waits for its commit keeps others at their workers. Its entity may hang.
	maxReplyHold = 5 * time.Second
)

// largeReplies makes large replies wait at their workers until the node has memory for them. The pool's mutex protects it.
type largeReplies struct {
	waiting fair.Queue[*functionCall] // by sink and connection
	bytes   int64                     // of those that are fetched, and not committed
}

// largeReply is the state of one of them.
type largeReply struct {
	size              int64 // 0 unless the worker has offered one
	fetching, counted bool
	hold              *time.Timer
}

// offerReply queues a reply that is ready. The caller holds mu.
func (p *Pool) offerReply(f *functionCall, size int64) {
	if f.large.size == 0 {
		f.large.size = min(max(1, size), workerproto.MaxReply)
		p.replies.waiting.Push(f, f.call.Sink, f.conn.Address)
		p.fetchReplies()
	}
}

// fetchReplies asks for the replies that are next. The caller holds mu.
func (p *Pool) fetchReplies() {
	for p.replies.bytes < p.cfg.MaxBytes {
		f, ok := p.replies.waiting.PopFunc(func(f *functionCall) bool { return f.conn.fetching < maxFetching })
		if !ok {
			return
		}
		if f.released || f.conn.err != nil || isClosed(f.done) {
			continue
		}
		f.large.fetching = true
		f.large.counted = true
		f.conn.fetching++
		p.replies.bytes += f.large.size
		f.conn.post(workerproto.Header{Type: workerproto.Fetch, Number: f.call.Number})
	}
}

// endFetch notes that a call has ended, with or without its reply. The caller holds the pool's mutex.
func (f *functionCall) endFetch() {
	if !f.large.fetching {
		return
	}
	p := f.conn.pool
	f.large.fetching = false
	f.conn.fetching--
	if f.returned == nil {
		f.freeReply()
	} else {
		f.large.hold = time.AfterFunc(maxReplyHold, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			f.freeReply()
		})
	}
	p.fetchReplies()
}

// freeReply passes the memory of a call's large reply on. The caller holds the pool's mutex.
func (f *functionCall) freeReply() {
	if !f.large.counted {
		return
	}
	if f.large.hold != nil {
		f.large.hold.Stop()
	}
	f.large.counted = false
	f.conn.pool.replies.bytes -= f.large.size
	f.conn.pool.fetchReplies()
}
