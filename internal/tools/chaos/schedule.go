package chaos

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"writ/base/fault/boundary"
)

const (
	// roundPatience is how long a round waits for a boundary while work passes the other ones.
	roundPatience = 2 * time.Second
	// maxCalm limits the random pause between a recovery and the next kill, which varies the work that is hit. The
	// first round has no pause, so that even a short load is killed at every boundary.
	maxCalm = 100 * time.Millisecond
	// A rest is a longer pause, in which pending retries succeed. Without rests, an unlucky command could be hit by
	// one kill after another until its client gives up.
	restFor, restEvery = 500 * time.Millisecond, 20 * time.Second
)

// schedule decides where to kill. It works in rounds, each with one kill at every target, in the order in which the
// load reaches them. It allows one kill at a time, so the cluster keeps its majority.
type schedule struct {
	rounds int

	mu         sync.Mutex
	targets    []Tally
	round      int
	kills      int
	recovering bool
	active     bool
	calmUntil  time.Time
	rested     time.Time
	waiting    time.Time // when work first passed a boundary since the last recovery; zero if none has
}

func newSchedule(rounds int, workers []Worker) *schedule {
	s := &schedule{rounds: rounds, round: 1}
	add := func(t Target) {
		if s.find(t) == nil {
			s.targets = append(s.targets, Tally{Target: t})
		}
	}
	for _, name := range []boundary.Name{boundary.BeforeCommit, boundary.BeforeSend, boundary.BeforeAck, boundary.DuringApply} {
		add(Target{Boundary: name})
	}
	for _, w := range workers {
		add(Target{Boundary: boundary.Handler, App: w.App.Name})
		for _, f := range w.App.Functions {
			add(Target{Boundary: boundary.Function, App: w.App.Name, Sink: f.Sink, Request: f.Request})
		}
	}
	return s
}

func (s *schedule) find(target Target) *Tally {
	if i := slices.IndexFunc(s.targets, func(t Tally) bool { return t.Target == target }); i >= 0 {
		return &s.targets[i]
	}
	return nil
}

// reach records that work has reached a target, and reports whether to kill there. If so, the caller must call
// recovered afterwards.
func (s *schedule) reach(target Target) (kill bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, now := s.find(target), time.Now()
	if t == nil || !s.active { // a worker that the load has started is not ours to kill
		return false
	}
	t.Reached++
	if s.recovering || now.Before(s.calmUntil) {
		return false
	}
	if s.waiting.IsZero() {
		s.waiting = now
	}
	// Only the first round waits for targets that the application may not have.
	open := slices.ContainsFunc(s.targets, func(t Tally) bool { return t.Kills < s.round && (t.Reached > 0 || s.round == 1) })
	if !open || now.Sub(s.waiting) >= roundPatience {
		s.round = min(s.round+1, s.rounds)
	}
	if t.Kills >= s.round {
		return false
	}
	t.Kills++
	s.kills++
	s.recovering = true
	return true
}

// recovered allows the next kill.
func (s *schedule) recovered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recovering, s.waiting = false, time.Time{}
	switch now := time.Now(); {
	case s.round == 1:
	case now.Sub(s.rested) >= restEvery:
		s.calmUntil, s.rested = now.Add(restFor), now
	default:
		s.calmUntil = now.Add(rand.N(maxCalm))
	}
}

// setActive begins or ends the time of the kills.
func (s *schedule) setActive(active bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active, s.rested = active, time.Now()
}

// planned returns the number of kills if the load reaches every target often enough.
func (s *schedule) planned() int { return s.rounds * len(s.targets) }

func (s *schedule) progress() (kills int, recovering bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kills, s.recovering
}

func (s *schedule) tallies() []Tally {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.targets)
}
