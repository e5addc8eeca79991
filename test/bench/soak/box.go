package main

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"writ/actors/entity"
)

const boxes entity.Name[*blob] = "box"

const (
	sinkName = "out"
	// A box's state begins with the count of its events and timers, and then the bits of task.Once.
	counterBytes = 8
	// One commit emits at most maxEmitted events, of maxEmittedBytes together.
	maxEmitted      = 1000
	maxEmittedBytes = 4 << 20
)

// task tells a box what to do. Its sizes are in bytes.
type task struct {
	State, Reply int
	// The box emits Events events to the kind or sink To. Event i goes to the id Prefix + (First+i) % Keys.
	Events, EventBytes int
	To, Prefix         string
	First, Keys        int
	// The box sets Timers timers for the time Due.
	Timers int
	Due    time.Time
	Delete bool
	// Once is a bit that makes the box ignore a repetition, even after the short window.
	Once byte
}

func (t task) message() *text {
	encoded, _ := json.Marshal(t) // cannot fail for these fields
	return &text{Value: string(encoded)}
}

func randomBlob(size int) *blob {
	b := &blob{Value: make([]byte, size)}
	_, _ = rand.Read(b.GetValue())
	return b
}

func boxCount() entity.Query[*blob, *count, *count] { return entity.NewQuery[*count, *count](boxes) }

// boxKind returns a kind that carries out tasks, and counts the events and timers that reach it.
func boxKind() entity.Definer {
	k := boxes.Kind(entity.PurgeDeleted())
	touch := func(state *blob) {
		binary.BigEndian.PutUint64(state.GetValue(), binary.BigEndian.Uint64(state.GetValue())+1)
	}
	entity.Handle(k, carryOut)
	entity.Handle(k, func(_ *entity.Context, state, _ *blob) (*blob, error) { touch(state); return &blob{}, nil })
	entity.On(k, func(_ *entity.Context, state, _ *blob) error { touch(state); return nil })
	entity.On(k, func(c *entity.Context, state *blob, part *text) error {
		_, err := carryOut(c, state, part)
		return err
	})
	boxCount().Read(k, func(_ *entity.Context, state *blob, _ *count) (*count, error) {
		return &count{Value: int64(binary.BigEndian.Uint64(state.GetValue()))}, nil
	})
	return k
}

func carryOut(c *entity.Context, state *blob, message *text) (*blob, error) {
	var t task
	if err := json.Unmarshal([]byte(message.GetValue()), &t); err != nil {
		return nil, err
	}
	if t.State > 0 {
		state.Value = append(make([]byte, counterBytes+1), randomBlob(t.State).GetValue()...)
	}
	if t.Once != 0 {
		if state.GetValue()[counterBytes]&t.Once != 0 {
			return &blob{}, nil
		}
		state.Value[counterBytes] |= t.Once
	}
	if most := min(maxEmitted, maxEmittedBytes/max(1, t.EventBytes)); t.Events > most {
		// Divide the events among helpers, which delete themselves.
		each := max(most, (t.Events+maxEmitted-1)/maxEmitted)
		for done := 0; done < t.Events; done += each {
			part := task{
				Events: min(each, t.Events-done), EventBytes: t.EventBytes, To: t.To, Prefix: t.Prefix,
				First: t.First + done, Keys: t.Keys, Delete: true,
			}
			c.Emit(boxes.To(fmt.Sprint(c.ID(), "/", done)), part.message())
		}
	} else {
		for i := range t.Events {
			c.Emit(entity.To(t.To, fmt.Sprint(t.Prefix, (t.First+i)%t.Keys)), randomBlob(t.EventBytes))
		}
	}
	for i := range t.Timers {
		c.SetTimer(fmt.Sprint(i), entity.Timer{At: t.Due, Command: &blob{}})
	}
	if t.Delete {
		c.Delete()
	}
	return randomBlob(t.Reply), nil
}
