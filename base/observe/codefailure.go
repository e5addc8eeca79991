package observe

import (
	"cmp"
	"crypto/sha256"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
)

// This file keeps a node's latest failures of user code in memory, for the console and "writ explain". They can hold
// users' data, so they are never stored.

const (
	maxBytes = 2 << 20
	maxAge   = time.Hour
	// maxText limits a message, and a stack.
	maxText = 8 << 10
	// overhead estimates the memory of an entry besides its texts.
	overhead = 1 << 10
	// maxWordings limits the groups with one stack, because a message can vary in ways that wordingOf keeps.
	maxWordings = 8
	// maxWords limits the words by which messages are compared.
	maxWords = 32
)

// FailedCode names a handler, a saga's step or a sink function. Handler is the type of its message.
type FailedCode struct{ Handler, Step, Sink string }

// FailureCause says why code has failed. Stack and Worker may be empty.
type FailureCause struct{ Message, Stack, Worker string }

// WorkerAttr names the worker in a log line. It is empty, and so left out, for compiled code.
func (c FailureCause) WorkerAttr() slog.Attr {
	if c.Worker == "" {
		return slog.Attr{}
	}
	return slog.String("worker", c.Worker)
}

// String leaves the stack out, because the text may be stored.
func (c FailureCause) String() string { return c.Message }

// owner is the code of one kind.
type owner struct {
	FailedCode
	kind string
}

// place identifies the failures that are counted together.
type place struct {
	owner
	frames, wording [sha256.Size]byte
}

var (
	frame = regexp.MustCompile(`(?m)^[\s|]+(at .*|File ".*", line \d+|\S.*\.go:\d+)`)
	// opening matches the first words of a message, which seldom hold its variable parts.
	opening = regexp.MustCompile(`^(the handler failed: |in a worker: )*([\pL]+\b[ .]?){0,3}`)
	// ownFrames matches the frames of a Go stack that recover the panic, and those with which Writ has called the code.
	// A worker of 0.13.0 has its Handler in package entity.
	ownFrames = regexp.MustCompile(`(?s)^goroutine .*\npanic\([^\n]*\n[^\n]*\n|` +
		`\nwrit/((base/model|actors/entity)\.\(\*Handler\)\.Call|actors/worker\.functionBody\.run)\(.*`)
)

// placeOf groups failures by their stacks and wordings.
func placeOf(f *nodev1.CodeFailure) place {
	frames := strings.Join(frame.FindAllString(f.GetStack(), -1), "")
	return place{
		owner{FailedCode{f.GetHandler(), f.GetStep(), f.GetSink()}, f.GetEntity().GetKind()},
		sha256.Sum256([]byte(cmp.Or(frames, opening.FindString(f.GetMessage())))),
		sha256.Sum256([]byte(wordingOf(f))),
	}
}

// wordingOf returns a message without the words that look like values: numbers, quotes, addresses and the entity's id.
func wordingOf(f *nodev1.CodeFailure) string {
	words := strings.Fields(strings.TrimPrefix(f.GetMessage(), "in a worker: "))
	words = slices.DeleteFunc(words[:min(len(words), maxWords)], func(word string) bool {
		return strings.ContainsAny(word, `0123456789"'@/=`) || strings.TrimFunc(word, unicode.IsPunct) == f.GetEntity().GetId()
	})
	return strings.Join(words, " ")
}

// group holds the failures at one place.
type group struct {
	firstAt int64
	count   uint64
	entries []entry // one for each entity, the latest last
}

type entry struct {
	*nodev1.CodeFailure
	added time.Time
}

func (e entry) bytes() int { return overhead + len(e.GetMessage()) + len(e.GetStack()) }

// FailureLog holds the failures. It is safe for concurrent use.
type FailureLog struct {
	node  string
	clock func() time.Time

	mu     sync.Mutex
	groups map[place]*group
	bytes  int
	expiry *time.Timer // set while there are groups
}

// NewFailureLog returns an empty log. clock is the node's trusted time.
func NewFailureLog(node string, clock func() time.Time) *FailureLog {
	return &FailureLog{node: node, clock: clock, groups: map[place]*group{}}
}

func kept(text string) string {
	return strings.Clone(textutil.Truncate(text, maxText))
}

// Add records a failure. It does nothing if the log is nil.
func (l *FailureLog) Add(ref model.Ref, code FailedCode, cause FailureCause) {
	if l == nil {
		return
	}
	now := l.clock().UnixNano()
	f := &nodev1.CodeFailure{
		Node: l.node, Entity: model.RecordRef(ref), Handler: code.Handler, Step: code.Step, Sink: code.Sink, Worker: cause.Worker,
		Message: kept(cause.Message), Stack: kept(ownFrames.ReplaceAllString(cause.Stack, "")), FirstAt: now, LastAt: now, Count: 1,
	}
	at := placeOf(f)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups[at] == nil && l.wordings(at) >= maxWordings {
		clear(at.wording[:]) // all further wordings share one group
	}
	g := l.groups[at]
	if g == nil {
		g = &group{firstAt: now}
		l.groups[at] = g
	}
	earlier := slices.IndexFunc(g.entries, func(e entry) bool { return model.RefOf(e.GetEntity()) == ref })
	added := entry{f, time.Now()}
	g.count++
	g.entries = append(g.entries, added)
	l.bytes += added.bytes()
	if earlier >= 0 {
		f.FirstAt = g.entries[earlier].GetFirstAt()
		f.Count += g.entries[earlier].GetCount()
		l.remove(at, earlier)
	}
	for l.bytes > maxBytes {
		l.remove(l.mostFrequent(), 0)
	}
	if l.expiry == nil {
		l.expiry = time.AfterFunc(maxAge, l.expire)
	}
}

// wordings counts the groups that differ from a place only in their wording. The caller holds mu.
func (l *FailureLog) wordings(at place) (n int) {
	for other := range l.groups {
		if other.frames == at.frames && other.owner == at.owner {
			n++
		}
	}
	return n
}

// mostFrequent returns the place that can best spare its oldest entry: the one with the most entities, or else the oldest
// of the code that has the most places. The caller holds mu.
func (l *FailureLog) mostFrequent() (found place) {
	places := map[owner]int{}
	for at := range l.groups {
		places[at.owner]++
	}
	var most *group
	for at, g := range l.groups {
		if most == nil || cmp.Or(len(g.entries)-len(most.entries), places[at.owner]-places[found.owner], most.entries[0].added.Compare(g.entries[0].added)) > 0 {
			found, most = at, g
		}
	}
	return found
}

// remove drops an entry, and its group with the last one. The caller holds mu.
func (l *FailureLog) remove(at place, i int) {
	g := l.groups[at]
	l.bytes -= g.entries[i].bytes()
	g.entries = slices.Delete(g.entries, i, i+1)
	if len(g.entries) == 0 {
		delete(l.groups, at)
	}
}

func (l *FailureLog) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for at, g := range l.groups {
		for len(g.entries) > 0 && time.Since(g.entries[0].added) >= maxAge {
			l.remove(at, 0)
		}
	}
	if len(l.groups) == 0 {
		l.expiry = nil
		return
	}
	l.expiry.Reset(time.Minute)
}

// Clear forgets all failures.
func (l *FailureLog) Clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.groups)
	l.bytes = 0
}

// Kinds returns the kinds that have failures, sorted.
func (l *FailureLog) Kinds() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	kinds := map[string]bool{}
	for at := range l.groups {
		kinds[at.kind] = true
	}
	return slices.Sorted(maps.Keys(kinds))
}

// List returns the latest matching failure at each place.
func (l *FailureLog) List(req *nodev1.FailuresRequest) (list []*nodev1.CodeFailure) {
	matches := func(wanted, value string) bool { return wanted == "" || wanted == value }
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.groups {
		for _, e := range slices.Backward(g.entries) {
			if ref := e.GetEntity(); matches(req.GetTenant(), ref.GetTenant()) && matches(req.GetKind(), ref.GetKind()) && matches(req.GetId(), ref.GetId()) {
				f := proto.CloneOf(e.CodeFailure)
				if req.GetId() == "" {
					f.FirstAt, f.Count = g.firstAt, g.count
				}
				list = append(list, f)
				break
			}
		}
	}
	return list
}

// MergeFailures joins the lists of several nodes, the latest first. If they exceed the size of one log, the code with the most
// places loses its oldest ones. It changes its argument.
func MergeFailures(all []*nodev1.CodeFailure) (merged []*nodev1.CodeFailure) {
	latestFirst := func(a, b *nodev1.CodeFailure) int { return cmp.Compare(b.GetLastAt(), a.GetLastAt()) }
	slices.SortFunc(all, latestFirst)
	latest := map[place]*nodev1.CodeFailure{}
	places := map[owner]int{}
	rank := map[*nodev1.CodeFailure]int{} // among the places of its owner
	for _, f := range all {
		at := placeOf(f)
		if first := latest[at]; first != nil {
			first.Count += f.GetCount()
			first.FirstAt = min(first.GetFirstAt(), f.GetFirstAt())
			continue
		}
		latest[at] = f
		rank[f] = places[at.owner]
		places[at.owner]++
		merged = append(merged, f)
	}
	slices.SortStableFunc(merged, func(a, b *nodev1.CodeFailure) int { return rank[a] - rank[b] })
	bytes := 0
	merged = slices.DeleteFunc(merged, func(f *nodev1.CodeFailure) bool {
		bytes += entry{CodeFailure: f}.bytes()
		return bytes > maxBytes
	})
	slices.SortFunc(merged, latestFirst)
	return merged
}
