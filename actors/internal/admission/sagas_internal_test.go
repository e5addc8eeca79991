package admission

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"writ/base/fair"
)

const (
	modelNodes = 3
	modelLimit = 10 * time.Second
	modelCall  = 50 * time.Millisecond
	modelTick  = 10 * time.Millisecond
)

// sinkModel is a cluster whose sagas call a sink twice. The sink has one slot, and so one queue, on each node. A node
// that leads more shards than the others gets more of the calls.
type sinkModel struct {
	random *rand.Rand
	shards int
	stored bool // the sagas begin from timers or events, and not from clients
	now    time.Time
	nodes  [modelNodes]modelNode

	completed, undone, refused int
}

type modelNode struct {
	sagas Sagas
	// queue holds the calls that wait for the slot. An undo is nil.
	queue   []*modelSaga
	running *modelSaga
	free    time.Time
}

type modelSaga struct {
	name         SagaName
	home, ledger *modelNode
	began, sent  time.Time
	queued       time.Duration
	answers      int
}

func (m *sinkModel) anyLeader() *modelNode { return &m.nodes[m.random.IntN(m.shards)%modelNodes] }

func (m *sinkModel) begin() {
	s := &modelSaga{name: SagaName{ID: fmt.Sprint(m.random.Uint64())}, home: m.anyLeader(), ledger: m.anyLeader(), began: m.now}
	call := &Call{Retried: !m.stored}
	if m.random.IntN(4) == 0 { // a retry
		call.Seniority = fair.Seniority(m.random.Int64N(int64(fair.MaxWait)))
	}
	if s.home.sagas.Admit(m.now, NewSaga{Limit: modelLimit, First: []Destination{{Kind: "sink"}}}, call) != nil {
		m.refused++
		return
	}
	m.send(s)
}

func (m *sinkModel) send(s *modelSaga) {
	to := []Destination{{Kind: "sink"}}
	s.home.sagas.Stored(m.now, SagaProgress{SagaName: s.name, Limit: modelLimit, Sent: to, First: to, IsFirst: s.answers == 0, Waits: true})
	s.sent = m.now
	s.ledger.queue = append(s.ledger.queue, s)
}

func (m *sinkModel) answer(s *modelSaga) {
	s.home.sagas.Answered(m.now, SagaAnswer{SagaName: s.name, From: "sink", Queued: s.queued, Limit: modelLimit})
	s.answers++
	if s.answers < 2 {
		m.send(s)
		return
	}
	s.home.sagas.Stored(m.now, SagaProgress{SagaName: s.name, Phase: Safe})
	m.completed++
}

// expire undoes the sagas whose deadlines have passed in a node's queue.
func (m *sinkModel) expire(n *modelNode) {
	undos := 0
	n.queue = slices.DeleteFunc(n.queue, func(s *modelSaga) bool {
		if s == nil || m.now.Sub(s.began) < modelLimit {
			return false
		}
		s.home.sagas.Answered(m.now, SagaAnswer{SagaName: s.name, From: "sink", Expired: true})
		s.home.sagas.Stored(m.now, SagaProgress{SagaName: s.name, Phase: Failed})
		m.undone++
		undos += s.answers
		return true
	})
	n.queue = append(n.queue, make([]*modelSaga, undos)...)
}

func (m *sinkModel) serve(n *modelNode) {
	if m.now.Before(n.free) {
		return
	}
	if n.running != nil {
		m.answer(n.running)
		n.running = nil
	}
	m.expire(n)
	if len(n.queue) == 0 {
		return
	}
	n.running = n.queue[0]
	n.queue = n.queue[1:]
	n.free = m.now.Add(modelCall)
	if s := n.running; s != nil {
		s.queued = max(1, m.now.Sub(s.sent))
	}
}

// capacity returns the sagas per second that keep the busiest node's slot in use.
func (m *sinkModel) capacity() float64 {
	most := (m.shards + modelNodes - 1) / modelNodes
	return float64(m.shards) / float64(most) / (2 * modelCall.Seconds())
}

// offer begins sagas at a multiple of the capacity. It returns the part of the capacity that has completed meanwhile.
func (m *sinkModel) offer(factor float64, duration time.Duration) float64 {
	m.completed = 0
	m.undone = 0
	m.refused = 0
	var due float64
	for range duration / modelTick {
		m.now = m.now.Add(modelTick)
		for due += factor * m.capacity() * modelTick.Seconds(); due >= 1; due-- {
			m.begin()
		}
		for i := range m.nodes {
			m.serve(&m.nodes[i])
		}
	}
	return float64(m.completed) / m.capacity() / duration.Seconds()
}

func TestOverloadOfUnevenQueuesSettles(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 4, 8} {
		for _, stored := range []bool{false, true} {
			for _, factor := range []float64{2, 3} {
				const seed = 1
				m := &sinkModel{random: rand.New(rand.NewPCG(seed, 0)), shards: shards, stored: stored, now: time.Now()}
				name := fmt.Sprintf("seed %d, %d shards, stored %v, %v times the capacity", seed, shards, stored, factor)
				m.offer(factor, time.Minute)
				if share := m.offer(factor, time.Minute); share < 0.9 || m.undone > m.completed/20 {
					t.Errorf("%s: %.2f of it completes, and %d sagas are undone", name, share, m.undone)
				}
				m.offer(0.5, 15*time.Second)
				if m.offer(0.5, time.Minute); m.refused > 0 {
					t.Errorf("%s: %d sagas are refused after the overload", name, m.refused)
				}
			}
		}
	}
}
