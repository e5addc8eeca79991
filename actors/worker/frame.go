package worker

import (
	"fmt"
	"log/slog"
	"time"

	"writ/internal/base/workerproto"
)

// runFrame runs the tasks of a frame, and returns the encoded frame of their results.
func (w *worker) runFrame(in *workerproto.Frame) ([]byte, error) {
	answered := make(chan struct{})
	defer close(answered)
	watchdog := time.AfterFunc(workerproto.AnswerTimeout, func() { w.reportStuck(answered) })
	defer watchdog.Stop()
	run := func(task *workerproto.Task, out *workerproto.Frame) []workerproto.Result {
		results := runTask(w.registry, in, task, out, func() { watchdog.Reset(workerproto.AnswerTimeout) })
		if failure := results[len(results)-1].Error; failure != nil {
			w.cfg.Logger.Error("a handler failed", slog.String("kind", task.Kind), slog.String("id", task.ID), slog.String("error", *failure))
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
		out.Results[0], out.Data = []workerproto.Result{failed(fmt.Errorf("its result is too large: %w", err))}, nil
		return out.Encode()
	}
	return encoded, nil
}

func newResults(tasks int) *workerproto.Frame {
	f := &workerproto.Frame{Header: workerproto.Header{Type: workerproto.Results, Results: make([][]workerproto.Result, tasks)}}
	for i := range f.Results {
		f.Results[i] = []workerproto.Result{}
	}
	return f
}

// callGrace is how long a node waits for a late worker whose sink functions are running.
const callGrace = 2 * workerproto.SilenceTimeout

// reportStuck ends the worker because a handler is late. While sink functions run, it first gives the handler as much time
// to answer as the node does.
func (w *worker) reportStuck(answered <-chan struct{}) {
	for end := time.Now().Add(callGrace); w.running.Load() > 0 && time.Now().Before(end); {
		select {
		case <-answered:
			return
		case <-time.After(superviseInterval):
		}
	}
	select {
	case w.stuck <- struct{}{}:
	default:
	}
}
