package sim_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// transport carries the events of one node.
type transport struct {
	world *world
	from  int
}

type answerFunc = func(lane int, answer *nodev1.DeliverResponse, err error)

func (c *transport) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
	if c.world.settings.way == nil {
		return c.send(ctx, req.GetLanes(), answered)
	}
	var lanes sync.WaitGroup
	var mu sync.Mutex
	for i, lane := range req.GetLanes() {
		lanes.Go(func() {
			answer, err := c.world.settings.way(ctx, lane, func() (answer *nodev1.DeliverResponse, trouble error) {
				err := c.send(ctx, req.GetLanes()[i:i+1], func(_ int, a *nodev1.DeliverResponse, err error) { answer, trouble = a, err })
				return answer, cmp.Or(trouble, err)
			})
			mu.Lock()
			defer mu.Unlock()
			answered(i, answer, err)
		})
	}
	lanes.Wait()
	return nil
}

func (c *transport) dice(lanes []*nodev1.DeliverRequest, what string) *rand.Rand {
	first := lanes[0].GetRows()[0]
	return c.world.fresh(fmt.Sprint(what, c.from, laneOf(first), first.GetLaneSequence(), time.Since(c.world.began)))
}

// send divides a batch as a router does: its map may be newer or older than the runtime's.
func (c *transport) send(ctx context.Context, lanes []*nodev1.DeliverRequest, answered answerFunc) error {
	m, places := c.world.route(c.dice(lanes, "map")), map[uint32][]int{}
	for i, lane := range lanes {
		shard := m.Locate(model.RefOf(lane.GetRows()[0].GetDestination()))
		places[shard] = append(places[shard], i)
	}
	var parts sync.WaitGroup
	var mu sync.Mutex
	var errs [allShards]error
	for shard, at := range places {
		var part []*nodev1.DeliverRequest
		for _, i := range at {
			part = append(part, lanes[i])
		}
		parts.Go(func() {
			errs[shard] = c.sendTo(ctx, shard, part, func(i int, answer *nodev1.DeliverResponse, err error) {
				mu.Lock()
				defer mu.Unlock()
				answered(at[i], answer, err)
			})
		})
	}
	parts.Wait()
	return cmp.Or(errs[:]...)
}

// sendTo carries a batch. The answer of each lane has its own way back, and may be lost.
func (c *transport) sendTo(ctx context.Context, shard uint32, lanes []*nodev1.DeliverRequest, answered answerFunc) error {
	w, dice := c.world, c.dice(lanes, "")
	to := w.guess(shard, dice)
	lost, late := make([]bool, len(lanes)), make([]time.Duration, len(lanes))
	for i, lane := range lanes {
		if lane.GetPurge() == nil {
			w.ledgers[locateRef(lane.GetRows()[0].GetSource())].send(w, lane.GetRows())
		}
		lost[i], late[i] = w.lucky(dice, 25), 100*time.Microsecond+w.span(dice, time.Millisecond)
	}
	if len(lanes) > 1 {
		w.count("batches of several lanes")
	}
	var mu sync.Mutex
	over := false // a doubled call may answer after the first has returned
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		over = true
	}()
	return w.carry(ctx, dice, c.from, to, func(ctx context.Context) error {
		rt, closed := w.nodes[to].process()
		if rt == nil {
			return errNetwork
		}
		var back sync.WaitGroup
		defer back.Wait()
		return rt.DeliverBatch(ctx, &nodev1.DeliverBatchRequest{Shard: shard, Lanes: lanes}, func(i int, answer *nodev1.DeliverResponse, err error) {
			if isClosed(closed) {
				return // a crashed node sends nothing, and Go would choose which lanes it still refuses
			}
			back.Go(func() {
				pause(late[i])
				if lost[i] || !w.reach(to, c.from) {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				if !over {
					answered(i, answer, err)
				}
			})
		})
	})
}

func locateRef(r *recordv1.Ref) uint32 { return locate(model.RefOf(r)) }
