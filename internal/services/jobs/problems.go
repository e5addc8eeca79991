package jobs

import (
	"time"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// stalledAfter is how long a job may make no progress before that is a problem.
const stalledAfter = 30 * time.Second

// Problems lists the jobs that this node runs and that make no progress.
func (s *Service) Problems() (list []*writv1.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for r := range s.runners {
		if stalled := time.Since(r.progressed); r.state != nodev1.Job_PAUSED && stalled > stalledAfter {
			list = append(list, problem.New(problem.JobStalled, &writv1.Subject{Job: r.key},
				`job %s has made no progress for %v: "writ jobs show" says what it waits for`, r.key, stalled.Round(time.Second)))
		}
	}
	return list
}
