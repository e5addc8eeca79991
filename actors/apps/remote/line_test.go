package remote

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/fair"
	"writ/base/problem"
	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

// sleeping is a worker that takes Add.N nanoseconds for each task.
func sleeping(c net.Conn, in *workerproto.Frame) {
	out, began := &workerproto.Frame{Type: workerproto.Results}, time.Now()
	for _, task := range in.Tasks {
		<-time.After(time.Duration(decodeSpan(in, task.Steps[0].Message.Data, &v1.Add{}).GetN()))
		out.Results = append(out.Results, []workerproto.Result{{}})
	}
	out.Took = max(1, time.Since(began).Microseconds())
	_ = out.Write(c)
}

type urgency struct {
	deadline time.Time
	awaited  chan struct{}
}

func (u urgency) Deadline() time.Time         { return u.deadline }
func (u urgency) Background() <-chan struct{} { return u.awaited }

func (urgency) Seniority() fair.Seniority { return 0 }

func background() urgency { return urgency{awaited: make(chan struct{})} }

// sleep runs a message of the given duration, and returns how long that took in all.
func (r rig) sleep(work time.Duration, u urgency) (time.Duration, error) {
	c, began := newContext(), time.Now()
	c.Env().Urgency = u
	_, err := r.Handler(r.kind, Command)(c, boxType.New().Interface(), &v1.Add{N: int64(work)})
	return time.Since(began), err
}

// flood keeps n messages waiting, until the returned function is called. That returns how many have run.
func (r rig) flood(n int, work time.Duration, u urgency) (stop func() int64) {
	var stopped atomic.Bool
	var done atomic.Int64
	var senders sync.WaitGroup
	for range n {
		senders.Go(func() {
			for !stopped.Load() {
				if _, err := r.sleep(work, u); err != nil {
					<-time.After(retryPause)
				} else {
					done.Add(1)
				}
			}
		})
	}
	return func() int64 {
		defer senders.Wait()
		stopped.Store(true)
		return done.Load()
	}
}

func TestCommandsAndOtherAppsPassABacklogOfEvents(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.cfg.MaxBytes = 200 * taskOverhead
		other := rig{r.Pool, boxKind()}
		other.kind.App = "other"
		r.connect(sleeping)
		r.connect(sleeping, func(p *Peer) { p.App = "other" })
		stop := r.flood(400, 10*time.Millisecond, background())
		for range 20 {
			<-time.After(253 * time.Millisecond)
			if took, err := r.sleep(0, urgency{}); err != nil || took > 20*time.Millisecond {
				t.Errorf("a command took %v: %v", took, err)
			}
			if _, err := other.sleep(0, background()); err != nil {
				t.Errorf("another app's event: %v", err)
			}
		}
		if list := r.Problems(); len(list) != 1 || list[0].GetCode() != problem.WorkersBusy || list[0].GetSubject().GetApp() != "app" {
			t.Errorf("the problems are %v", list)
		}
		if n := stop(); n < 500 {
			t.Errorf("only %d events ran", n)
		}
		<-time.After(2 * busyGap)
		if len(r.Problems()) > 0 || r.Bytes() != 0 {
			t.Errorf("afterwards: %d bytes, and the problems %v", r.Bytes(), r.Problems())
		}
	})
}

func TestAnEventGoesFirstOnceAClientWaitsForItsEntity(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(sleeping)
		defer r.flood(200, 10*time.Millisecond, background())()
		<-time.After(time.Second)
		u := background()
		time.AfterFunc(100*time.Millisecond, func() { close(u.awaited) })
		if took, err := r.sleep(0, u); err != nil || took < 100*time.Millisecond || took > 130*time.Millisecond {
			t.Errorf("it took %v: %v", took, err)
		}
	})
}

func TestClientsAndEventsShareAWorkersTime(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(sleeping)
		commands, events := r.flood(100, time.Millisecond, urgency{}), r.flood(10, 10*time.Millisecond, background())
		<-time.After(3 * time.Second)
		if c, e := commands(), events(); c < 1000 || e < 100 {
			t.Errorf("%d commands of 1 ms and %d events of 10 ms ran in 3 s", c, e)
		}
	})
}

func TestAnOverloadedWorkerRunsOnlyWhatItCanAnswer(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		const capacity, work, timeout = 250, 40 * time.Millisecond, time.Second
		r.connect(sleeping)
		var answered, refusedAtOnce atomic.Uint64
		var calls sync.WaitGroup
		for range 3 * capacity {
			calls.Go(func() {
				if took, err := r.sleep(work, urgency{deadline: time.Now().Add(timeout)}); err == nil && took < timeout {
					answered.Add(1)
				} else if took == 0 {
					refusedAtOnce.Add(1)
				}
			})
			<-time.After(work / 3)
		}
		calls.Wait()
		if n, ran := answered.Load(), r.Workers()[0].Steps; 100*n < 97*ran || n < capacity || refusedAtOnce.Load() < capacity {
			t.Errorf("%d ran, %d were answered in time, %d were refused at once", ran, n, refusedAtOnce.Load())
		}
	})
}
