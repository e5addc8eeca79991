package worker

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"writ/base/workerproto"
)

// runFrame runs the tasks of a frame, and returns the encoded frame of their results.
func (w *worker) runFrame(in *workerproto.Frame) ([]byte, error) {
	answered := make(chan struct{})
	defer close(answered)
	var ticks atomic.Int64
	watchdog := time.AfterFunc(superviseInterval, func() { w.watch(&ticks, answered) })
	defer watchdog.Stop()
	run := func(task *workerproto.Task, out *workerproto.Frame) []workerproto.Result {
		results := runTask(w.registry, in, task, out, func() { ticks.Store(0) })
		if failure := results[len(results)-1]; failure.Error != nil {
			w.cfg.Logger.Error("a handler failed", slog.String("kind", task.Kind), slog.String("id", task.ID), slog.String("error", *failure.Error), slog.String("stack", failure.Stack))
		}
		return results
	}
	out, began := newResults(len(in.Tasks)), time.Now()
	for i := range in.Tasks {
		if i == 0 || !in.MaySkip || time.Since(began) < workerproto.FrameTime {
			out.Results[i] = run(&in.Tasks[i], out)
		}
	}
	out.Took = max(1, time.Since(began).Microseconds())
	if encoded, err := out.Encode(); err == nil {
		return encoded, nil
	}

	// The results do not fit into a frame. Answer only the first message, which fails if it alone is too much.
	out, first := newResults(len(in.Tasks)), in.Tasks[0]
	first.Steps = first.Steps[:1]
	for i := range out.Results {
		if !in.MaySkip {
			out.Results[i] = []workerproto.Result{{NotYet: &workerproto.NotYet{Reason: "WORKER", Message: "the results of other messages filled the frame"}}}
		}
	}
	out.Results[0] = run(&first, out)
	encoded, err := out.Encode()
	if err != nil {
		result := failed(fmt.Errorf("its result is too large: %w", err))
		result.TooLarge = amounts(&out.Results[0][0], len(out.Data))
		out.Results[0], out.Data = []workerproto.Result{result}, nil
		return out.Encode()
	}
	return encoded, nil
}

// amounts measures a result, whose payloads have the given size together, by each of a node's limits.
func amounts(r *workerproto.Result, size int) map[string]int {
	length := func(s *workerproto.Span) int { return int(cmp.Or(s, &workerproto.Span{})[1]) }
	state, event, timers := length(r.State), 0, map[string]bool{}
	for _, e := range r.Entries {
		if e.Value != nil {
			state = max(state, length(&e.Value.Data))
		}
	}
	for _, e := range r.Events {
		event = max(event, length(&e.Message.Data))
	}
	for _, change := range r.Timers {
		timers[change.Name] = true
		if change.Set != nil {
			event = max(event, length(&cmp.Or(change.Set.Event, change.Set.Command, &workerproto.Message{}).Data))
		}
	}
	return map[string]int{
		workerproto.LimitState: state, workerproto.LimitReply: length(r.Reply), workerproto.LimitEvent: event, workerproto.LimitRows: len(r.Events),
		workerproto.LimitTimers: len(timers), workerproto.LimitEntries: len(r.Entries), workerproto.LimitRecord: size,
	}
}

func newResults(tasks int) *workerproto.Frame {
	f := &workerproto.Frame{Type: workerproto.Results, Results: make([][]workerproto.Result, tasks)}
	for i := range f.Results {
		f.Results[i] = []workerproto.Result{}
	}
	return f
}

// callGrace is how long a node waits for a late worker whose sink functions are running.
const callGrace = 2 * workerproto.SilenceTimeout

// handlerLimit returns for how long a handler may run, which is as long as the node waits for it.
func (w *worker) handlerLimit() time.Duration {
	if w.running.Load() > 0 {
		return workerproto.AnswerTimeout + callGrace
	}
	return workerproto.AnswerTimeout
}

// watch ends the worker if a handler exceeds its limit before the frame is answered. It counts the ticks since the
// handler began instead of reading the clock, so that a pause of the process adds only one.
func (w *worker) watch(ticks *atomic.Int64, answered <-chan struct{}) {
	ticks.Add(1)
	for time.Duration(ticks.Load())*superviseInterval < w.handlerLimit() {
		select {
		case <-answered:
			return
		case <-time.After(superviseInterval):
			ticks.Add(1)
		}
	}
	select {
	case w.stuck <- struct{}{}:
	default:
	}
}
