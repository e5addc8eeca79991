package relay

import (
	"container/heap"
	"slices"
	"time"
)

const (
	// alarmBytes is the approximate heap size of an alarm, without the ids of its lane.
	alarmBytes = 400
	// At most alarmPage lanes to one destination are resumed in each alarmInterval.
	alarmPage     = 32
	alarmInterval = 50 * time.Millisecond
	// maxSkipped is how long before its alarm a postponed lane is left out of the passes over the outbox. Earlier
	// passes let it notice that its sink has changed.
	maxSkipped = time.Minute
)

// alarm resumes a lane that was set aside at the time for which its sink has asked, such as a deadline. A lane
// without an alarm waits for the next pass over the outbox, behind all lanes that fail.
type alarm struct {
	lane      LaneName
	at        time.Time
	postponed bool // as in sink.Progress
	queued    bool // set if the lane waits behind a full queue that moves
	index     int  // in alarms.heap
}

func (a *alarm) bytes() int64 {
	return int64(alarmBytes + len(a.lane.Source.ID) + len(a.lane.Destination.ID))
}

// alarms holds the alarms of one destination. Backlog.mu guards it.
type alarms struct {
	byLane map[LaneName]*alarm
	heap   alarmHeap
	timer  *time.Timer
	rung   time.Time
}

// alarmHeap implements heap.Interface, with the earliest alarm first.
type alarmHeap []*alarm

func (h alarmHeap) Len() int           { return len(h) }
func (h alarmHeap) Less(i, j int) bool { return h[i].at.Before(h[j].at) }

func (h alarmHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *alarmHeap) Push(a any) {
	a.(*alarm).index = len(*h)
	*h = append(*h, a.(*alarm))
}

func (h *alarmHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = slices.Delete(*h, len(*h)-1, len(*h))
	return last
}

// setAlarm sets or replaces a lane's alarm, if there is memory for it. The caller holds mu.
func (b *Backlog) setAlarm(d *destination, a *alarm) {
	b.clearAlarm(d, a.lane)
	if b.alarmBytes+a.bytes() > b.limit()/4 {
		return
	}
	if d.alarms.byLane == nil {
		d.alarms.byLane = map[LaneName]*alarm{}
	}
	d.alarms.byLane[a.lane] = a
	heap.Push(&d.alarms.heap, a)
	b.alarmBytes += a.bytes()
	b.scheduleAlarms(d)
}

// clearAlarm removes a lane's alarm, if it has one. The caller holds mu.
func (b *Backlog) clearAlarm(d *destination, lane LaneName) {
	if a := d.alarms.byLane[lane]; a != nil {
		b.removeAlarm(d, a)
	}
}

func (b *Backlog) removeAlarm(d *destination, a *alarm) {
	delete(d.alarms.byLane, a.lane)
	heap.Remove(&d.alarms.heap, a.index)
	b.alarmBytes -= a.bytes()
}

// scheduleAlarms sets the timer for d's next alarm, or stops it. The caller holds mu.
func (b *Backlog) scheduleAlarms(d *destination) {
	if d.alarms.timer != nil {
		d.alarms.timer.Stop()
	}
	if len(d.alarms.heap) == 0 || b.ctx.Err() != nil {
		return
	}
	wait := max(time.Until(d.alarms.heap[0].at), time.Until(d.alarms.rung.Add(alarmInterval)))
	d.alarms.timer = time.AfterFunc(wait, func() {
		if lanes := b.dueLanes(d); len(lanes) > 0 {
			b.Resume(Page{Lanes: lanes})
		}
	})
}

// dueLanes removes one page of the alarms that are due, and returns their lanes.
func (b *Backlog) dueLanes(d *destination) (lanes []LaneName) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for room := min(alarmPage, b.roomToResume(d)); room > 0 && len(d.alarms.heap) > 0 && time.Until(d.alarms.heap[0].at) <= 0; room-- {
		lanes = append(lanes, d.alarms.heap[0].lane)
		b.removeAlarm(d, d.alarms.heap[0])
	}
	d.alarms.rung = time.Now()
	b.scheduleAlarms(d)
	return lanes
}

// withoutPostponed removes the lanes from a page that their alarms will soon resume.
func (b *Backlog) withoutPostponed(d *destination, lanes []LaneName) []LaneName {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(lanes, func(lane LaneName) bool {
		a := d.alarms.byLane[lane]
		return a != nil && a.postponed && time.Until(a.at) < maxSkipped
	})
}

// IsPostponed is like [TransientErrors.IsPostponed], for a lane that is set aside.
func (b *Backlog) IsPostponed(lane LaneName) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.destinations[lane.Destination.Kind]
	return d != nil && d.alarms.byLane[lane] != nil && d.alarms.byLane[lane].postponed
}

// InProgress is like [TransientErrors.InProgress], for a lane that is set aside.
func (b *Backlog) InProgress(lane LaneName) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.destinations[lane.Destination.Kind]
	return d != nil && d.alarms.byLane[lane] != nil && d.alarms.byLane[lane].queued
}
