package aged

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const (
	caseStream = "stream"
	// A stream has caught up once its delay has stayed under usualDelay for steadyFor.
	usualDelay = time.Second
	steadyFor  = 10 * time.Second
)

// follower reads a change stream, and knows which new orders that has not shown yet.
type follower struct {
	store  *writStore
	cursor string

	mu     sync.Mutex
	unseen map[string]time.Time // when each was sent, by id
}

func (f *follower) expect(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unseen[id] = time.Now()
}

// see notes a batch, and returns the age of the oldest order that is still missing.
func (f *follower) see(changes client.Changes[*testingv1.Order]) (delay time.Duration) {
	f.cursor = changes.Cursor
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range changes.Entities {
		delete(f.unseen, e.ID)
	}
	now := time.Now()
	for _, sent := range f.unseen {
		delay = max(delay, now.Sub(sent))
	}
	return delay
}

// catchUp continues the stream until its delay has been usual for a while. It returns how long it was behind.
func (f *follower) catchUp(ctx context.Context, steady time.Duration) (behind time.Duration, _ error) {
	began := time.Now()
	late := false
	for changes, err := range client.Watch(ctx, f.store.client, entity.Name[*testingv1.Order](f.store.kind), client.WatchOptions{Cursor: f.cursor}) {
		if err != nil {
			return 0, fmt.Errorf("the stream was behind for %v: %w", behind, err)
		}
		wasLate := late
		late = f.see(changes) >= usualDelay
		if late || wasLate {
			behind = time.Since(began)
		}
		if time.Since(began)-behind >= steady {
			break
		}
	}
	return behind, nil
}

// pausedStream closes a change stream for a while under the load rate, and measures how it catches up from its cursor.
// The pause is the control for the bytes that it reads.
func pausedStream(ctx context.Context, c *cluster, pause time.Duration) (figures, error) {
	if err := c.serve(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.patience)
	defer cancel()
	s, err := c.writ().open()
	if err != nil {
		return nil, err
	}
	defer s.close()
	stream := &follower{store: s, unseen: map[string]time.Time{}}
	if _, err := stream.catchUp(ctx, 0); err != nil {
		return nil, err
	}
	t := traffic{store: s, size: c.size}
	load := drive(ctx, c.clients, c.rate, func(ctx context.Context) error {
		number := rand.Int()
		stream.expect(orderID(number))
		return t.createNumber(ctx, number)
	})
	_, warmupErr := stream.catchUp(ctx, c.warmup)
	paused, pausedErr := c.work()
	sleepErr := sleep(ctx, pause)
	resumed, resumedErr := c.work()
	load.measure()
	behind, streamErr := stream.catchUp(ctx, steadyFor)
	ended, endedErr := c.work()
	f, loadErr := load.stop()
	if err := errors.Join(warmupErr, pausedErr, sleepErr, resumedErr, streamErr, endedErr, loadErr); err != nil {
		return nil, err
	}
	control := (resumed.BytesRead - paused.BytesRead) / pause.Seconds() * (behind + steadyFor).Seconds()
	changed := float64(c.rate*c.size) * (pause + behind).Seconds()
	f[seconds] = behind.Seconds()
	f[readPerChanged] = (ended.BytesRead - resumed.BytesRead - control) * float64(c.setup.nodes) / changed
	return f, nil
}
