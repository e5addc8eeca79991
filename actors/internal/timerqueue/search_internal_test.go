package timerqueue

import (
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	"writ/base/record"
	"writ/base/system"
	"writ/base/task"
)

// crowdedIndex has the same backlog for every search, and takes a millisecond for each read.
type crowdedIndex struct {
	Store
	timers int64

	mu               sync.Mutex
	long, mostAtOnce int
}

func (s *crowdedIndex) DueTimers(after record.Position, _ int64, limit int) (due []record.DueTimer, _ int64, _ error) {
	if limit > waveSize {
		s.addLong(1)
		defer s.addLong(-1)
	}
	<-time.After(time.Millisecond)
	for at := after.At + 1; at <= s.timers && len(due) < limit; at++ {
		due = append(due, record.DueTimer{At: at})
	}
	return due, 0, nil
}

func (s *crowdedIndex) addLong(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.long += n
	s.mostAtOnce = max(s.mostAtOnce, s.long)
}

func TestLongSearchesLeaveCPUsToCommands(t *testing.T) {
	shards := 2 * system.CPUs()
	for busy, want := range map[bool]int{false: shards, true: max(1, system.CPUs()/2)} {
		synctest.Test(t, func(t *testing.T) {
			tasks := task.NewRunner(nil)
			if busy {
				tasks.ExpectCalls(time.Now())
			}
			index := &crowdedIndex{timers: 4 * keysPerRead}
			var searches sync.WaitGroup
			for range shards {
				searches.Go(func() {
					s := search{store: index, tasks: tasks, wants: func(model.Ref, record.TimerRole) bool { return false }}
					if _, err := s.find(math.MaxInt64, 16); err != nil || s.position.At != index.timers {
						t.Errorf("a search has ended at %d: %v", s.position.At, err)
					}
				})
			}
			searches.Wait()
			if index.mostAtOnce != want {
				t.Errorf("busy %v: %d long reads ran at once, want %d", busy, index.mostAtOnce, want)
			}
		})
	}
}
