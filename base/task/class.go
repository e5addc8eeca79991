package task

import (
	"math"
	"time"
)

// Class says how urgent a step is, and so how much of the node's budget it may use.
type Class int

// These are the classes of work.
const (
	Bulk        Class = iota // work that reads much data: rebuilds, counts, lists, mirrors, splits and backups
	Due                      // backlogs that activate entities: timers, expiry, purges and retention
	Bookkeeping              // commits that activate none: the removal of timelines and lanes, and index builds
	Awaited                  // requested audits, compactions, and copies of shard files
	Scrub                    // scrubs and recounts
	Periodic                 // repeated searches and checks
	classes
)

// policy describes how a class is paced.
type policy struct {
	// full is the fraction of the time for which the class may work under full load.
	full float64
	// idle is that fraction on an idle node, for work that never ends. Finite work has no limit there.
	idle float64
	// commits is set for work whose records the followers apply too (see [Runner.SetLed]).
	commits bool
	// direct work uses up the node's budget, but does not queue for it.
	direct bool
	// maxPause limits the pause of work that holds a file open, or whose result must stay recent.
	maxPause time.Duration
}

const (
	unlimited time.Duration = math.MaxInt64
	// maxFilePause is short, because closing a store waits for its scans.
	maxFilePause = 100 * time.Millisecond
	maxCallPause = time.Second
)

func (c Class) policy() policy {
	return [classes]policy{
		Bulk:        {full: 0.03},
		Due:         {full: 0.45, commits: true},
		Bookkeeping: {full: 0.15, commits: true},
		Awaited:     {full: 1. / 3, direct: true, maxPause: maxFilePause},
		Scrub:       {full: 0.06, idle: 0.5, maxPause: 4 * maxFilePause},
		Periodic:    {full: 0.03, idle: 0.03, direct: true, maxPause: time.Minute},
	}[c]
}

// finite reports whether the work ends, and may therefore have all of an idle node.
func (p policy) finite() bool { return p.idle == 0 }
