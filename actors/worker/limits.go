package worker

import (
	"slices"
	"sync"

	"writ/base/workerproto"
)

// limits enforces the limits of a process's sink functions, and decides which node hears of a free place first. It is
// safe for concurrent use.
type limits struct {
	mu        sync.Mutex
	functions []*limited
	seen      map[*link]uint64 // the number of each connection's latest call to one of them
}

// limited is a function with a limit.
type limited struct {
	workerproto.Places
	// refused holds the nodes that wait for their turn. Otherwise the nearest node would get every place.
	refused []*link
}

func newLimits(functions []SinkFunction) *limits {
	ls := &limits{seen: map[*link]uint64{}}
	for _, f := range functions {
		if spec := f.spec(); spec.Limit != nil {
			ls.functions = append(ls.functions, &limited{Function: workerproto.Function(spec.ID), Free: *spec.Limit})
		}
	}
	return ls
}

// attach has a connection told of changes. Call the result when it has ended.
func (ls *limits) attach(l *link) (detach func()) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.seen[l] = 0
	return func() {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		delete(ls.seen, l)
		for _, f := range ls.functions {
			f.refused = slices.DeleteFunc(f.refused, func(other *link) bool { return other == l })
		}
	}
}

// take takes a place for a call. It returns the function that gives the place back, or nil if none is free.
func (ls *limits) take(l *link, call *workerproto.FunctionCall) (giveBack func()) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	i := slices.IndexFunc(ls.functions, func(f *limited) bool { return f.Function == call.Function() })
	if i < 0 {
		return func() {}
	}
	f := ls.functions[i]
	ls.seen[l] = call.Number
	ls.reportToAll()
	if f.Free > 0 {
		f.Free--
		return func() { ls.giveBack(f) }
	}
	if !slices.Contains(f.refused, l) {
		f.refused = append(f.refused, l)
	}
	return nil
}

func (ls *limits) giveBack(f *limited) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	f.Free++
	if len(f.refused) == 0 {
		ls.reportToAll()
		return
	}
	f.refused[0].reportSoon() // the others report at their next tick
	f.refused = f.refused[1:]
}

// reportToAll has all nodes told of a change. The caller holds mu.
func (ls *limits) reportToAll() {
	for l := range ls.seen {
		l.reportSoon()
	}
}

// room returns the frame that tells a node of the free places.
func (ls *limits) room(l *link) workerproto.Header {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	h := workerproto.Header{Type: workerproto.Room, Number: ls.seen[l]}
	for _, f := range ls.functions {
		h.Places = append(h.Places, f.Places)
	}
	return h
}
