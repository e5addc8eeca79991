package bulk

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/rpc"
)

// Forecast counts what the valid lines of a file would do if they were sent now.
type Forecast struct {
	// Execute counts the lines whose keys are new. Their handlers can still reject them.
	Execute int64 `json:"execute"`
	// Replay counts the lines whose keys have been executed, and Reject those that were rejected or cancelled.
	Replay int64 `json:"replay"`
	Reject int64 `json:"reject"`
	// Reused counts the lines that would get KEY_REUSED, because their keys were used for other payloads.
	Reused int64 `json:"reused"`
	// Expired counts the lines whose keys may have been forgotten, and Unknown those that could not be looked up.
	Expired int64 `json:"expired"`
	Unknown int64 `json:"unknown"`
	// Create counts the entities that do not exist yet. It is nil if some entities could not be read.
	Create *int64 `json:"create,omitempty"`
	// Uncompared counts the lines in Replay and Reject whose payloads could not be compared with the first ones.
	Uncompared int64 `json:"uncompared,omitempty"`
}

// String describes the forecast in one line.
func (f *Forecast) String() string {
	text := fmt.Appendf(nil, "would execute %d, replay %d", f.Execute, f.Replay)
	for _, other := range []struct {
		format string
		n      int64
	}{{", replay the rejection of %d", f.Reject}, {", refuse %d as KEY_REUSED", f.Reused}, {", refuse %d as expired", f.Expired}, {"; %d could not be looked up", f.Unknown}} {
		if other.n > 0 {
			text = fmt.Appendf(text, other.format, other.n)
		}
	}
	if f.Create == nil {
		text = append(text, "; new entities: not known"...)
	} else {
		text = fmt.Appendf(text, "; new entities: %d", *f.Create)
	}
	if f.Uncompared > 0 {
		text = fmt.Appendf(text, "; only the keys of %d were compared: a line that has changed since it was sent gets KEY_REUSED", f.Uncompared)
	}
	return string(text)
}

// lookupBytes limits the payloads of the lines that are being looked up.
const lookupBytes = 16 << 20

// forecaster looks up the keys and entities of a file's lines, several at a time.
type forecaster struct {
	client  *client.Client
	from    int
	timeout time.Duration
	lines   chan lookup
	memory  *semaphore.Weighted
	workers sync.WaitGroup
	// down and unread are set once a key or an entity could not be looked up. No more are tried then, because
	// each attempt could take the whole timeout.
	down, unread atomic.Bool
	anyExists    atomic.Bool // set once a line would not create its entity

	mu               sync.Mutex
	counts           Forecast
	entities         keyFilter // the new ones
	creating, reused remarkedLines
}

// lookup is the part of a line that a forecast needs.
type lookup struct {
	at                     position
	kind, id, key, command string
	issuedAt               time.Time
	payload                *anypb.Any
}

func (l lookup) size() int64 { return int64(min(len(l.payload.GetValue()), lookupBytes)) }

func newForecaster(ctx context.Context, cl *client.Client, c Config) *forecaster {
	f := &forecaster{client: cl, from: c.From, timeout: c.Timeout, lines: make(chan lookup), memory: semaphore.NewWeighted(lookupBytes)}
	for range c.Clients {
		f.workers.Go(func() {
			for l := range f.lines {
				f.lookUp(ctx, l)
				f.memory.Release(l.size())
			}
		})
	}
	return f
}

func (f *forecaster) add(l *commandLine) {
	if l.line >= f.from {
		next := lookup{l.position, l.kind, l.id, l.key, l.commandType(), l.issuedAt, l.command}
		_ = f.memory.Acquire(context.Background(), next.size()) // it fails only with its context, and every lookup ends
		f.lines <- next
	}
}

// finish waits for the lookups, and adds warnings about reused keys, and about the lines that would create
// entities if the file also has lines for existing ones.
func (f *forecaster) finish(warnings *remarks) *Forecast {
	close(f.lines)
	f.workers.Wait()
	warn := func(lines remarkedLines, text string) {
		slices.SortFunc(lines.first, func(a, b position) int { return a.line - b.line })
		warnings.addAll(lines, text)
	}
	if f.reused.all > 0 {
		warn(f.reused, "its key was used for another payload, so it would get KEY_REUSED")
	}
	if f.unread.Load() || f.counts.Unknown > 0 {
		return &f.counts
	}
	f.counts.Create = new(int64(f.creating.all))
	if f.creating.all > 0 && f.anyExists.Load() {
		warn(f.creating, "the entity does not exist yet, and would be created")
	}
	return &f.counts
}

func (f *forecaster) lookUp(ctx context.Context, l lookup) {
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	counter := f.counterFor(ctx, l)
	creates := counter == &f.counts.Execute && f.isNew(ctx, l)
	if !creates {
		f.anyExists.Store(true)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	*counter++
	if counter == &f.counts.Reused {
		f.reused.add(l.at)
	}
	if creates && !f.entities.again(fmt.Appendf(nil, "%q%q", l.kind, l.id)) {
		f.creating.add(l.at)
	}
}

// counterFor returns the count to which a line belongs.
func (f *forecaster) counterFor(ctx context.Context, l lookup) *int64 {
	if f.down.Load() {
		return &f.counts.Unknown
	}
	res, err := f.client.Outcome(ctx, l.kind, l.id, l.key, l.command, client.KeyOptions{IssuedAt: l.issuedAt})
	switch e, _ := errors.AsType[*client.Error](err); {
	case e != nil && keepsNoOutcome(e):
		return &f.counts.Execute
	case err != nil:
		if ctx.Err() != nil {
			f.down.Store(true)
		}
		return &f.counts.Unknown
	case res.State == client.NeverSeen:
		return &f.counts.Execute
	case res.State == client.Expired:
		return &f.counts.Expired
	case res.State != client.Cancelled && f.differs(ctx, l):
		return &f.counts.Reused
	case res.State == client.Rejected, res.State == client.Cancelled:
		return &f.counts.Reject
	}
	return &f.counts.Replay
}

// differs reports whether a line's key was used for another payload. Only the entity can tell, so the line is
// submitted for a version that no entity reaches. It cannot be executed, even if its key has just expired.
func (f *forecaster) differs(ctx context.Context, l lookup) bool {
	never := client.SubmitOptions{IssuedAt: l.issuedAt, IfVersion: new(rpc.UnreachableVersion), NoWait: true}
	_, err := f.client.Submit(ctx, l.kind, l.id, l.key, l.payload, never)
	e, failed := errors.AsType[*client.Error](err)
	if !failed || e.Reason == client.ReasonKeyReused {
		return failed
	}
	if ctx.Err() != nil {
		f.down.Store(true)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.counts.Uncompared++
	return false
}

// isNew reports whether nothing is stored about a line's entity.
func (f *forecaster) isNew(ctx context.Context, l lookup) bool {
	if f.unread.Load() {
		return false
	}
	state, err := f.client.Read(ctx, l.kind, l.id, client.ReadOptions{})
	if err != nil {
		f.unread.Store(true)
	}
	return err == nil && state.Version == 0
}
