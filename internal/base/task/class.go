package task

import (
	"math"
	"time"
)

// Class says how urgent a step is, and so how much of the node's budget it may use.
type Class int

// These are the classes of work. docs/operate/monitor.md has the same table.
const (
	Build   Class = iota // index builds, rebuilds of read models, and counts
	Due                  // backlogs that activate entities: timers, expiry, purges and retention
	Cleanup              // the removal of bookkeeping
	Reindex              // the reads and commits of an index build
	Awaited              // requested audits, compactions, and copies of shard files
	Split                // the copy of a shard that is not sealed yet
	Backup               // the transfer of a copy, with [Result.Share]
	Scrub                // scrubs and recounts
	Scan                 // long scans that rarely find anything
	Survey               // the searches for problems
	Check                // other periodic checks
	Listing              // clients' long lists
	Mirror               // the first listing of a stream of all tenants
	CatchUp              // the scan of a stream that has fallen behind
	classes
)

// policy describes how a class is paced.
type policy struct {
	// These are the fractions of the time for which the class may work: on an idle node, on one that is barely busy,
	// and from fullCalls on. 1 means no limit.
	idle, busy, full float64
	// direct work pauses only for its own steps. It uses up the node's budget, but does not queue for it.
	direct bool
	// replicated work commits records, which the followers apply too (see [Runner.SetLed]).
	replicated bool
	// maxStep limits what one step is charged, so that a slow handler or an election does not stop other shards.
	maxStep time.Duration
	// maxPause limits the pause of work that holds a file or a call open, or whose result must stay recent.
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
		Build:   {idle: 1, busy: 1, full: 0.03},
		Due:     {idle: 1, busy: 0.45, full: 0.45, maxStep: 50 * time.Millisecond, replicated: true},
		Cleanup: {idle: 1, busy: 0.15, full: 0.15, maxStep: 50 * time.Millisecond, replicated: true},
		Reindex: {idle: 1, busy: 1. / 3, full: 1. / 3, maxStep: 50 * time.Millisecond, replicated: true},
		Awaited: {idle: 1, busy: 1. / 3, full: 1. / 3, direct: true, maxPause: maxFilePause},
		Split:   {idle: 1, busy: 1, full: 0.125, maxPause: maxCallPause},
		Backup:  {idle: 1, busy: 1, full: 1, direct: true},
		Scrub:   {idle: 0.5, busy: 0.06, full: 0.06, maxPause: 4 * maxFilePause},
		Scan:    {idle: 0.03, busy: 0.03, full: 0.03, maxStep: time.Second},
		Survey:  {idle: 0.05, busy: 0.05, full: 0.05, direct: true, maxPause: time.Minute},
		Check:   {idle: 0.02, busy: 0.02, full: 0.02, direct: true},
		Listing: {idle: 1, busy: 1, full: 0.01, maxPause: maxCallPause},
		Mirror:  {idle: 1, busy: 1, full: 0.05, maxPause: maxCallPause},
		CatchUp: {idle: 1, busy: 0.5, full: 0.5, maxPause: maxCallPause},
	}[c]
}

// finite reports whether the work ends, and may therefore have all of an idle node.
func (p policy) finite() bool { return p.idle == 1 }
