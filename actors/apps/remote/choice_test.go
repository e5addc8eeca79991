package remote

import (
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

func named(name string) func(*Peer) { return func(p *Peer) { p.Name = name } }

// handle runs a message, and returns its worker and whether it has succeeded.
func (r rig) handle(role Role, message proto.Message) (worker string, ok bool) {
	c := newContext()
	defer func() {
		_ = recover()
		worker = c.Env().Worker
	}()
	_, err := r.Handler(r.kind, role)(c, boxType.New().Interface(), message)
	return "", err == nil
}

// raising is a function that fails at once.
func raising(c net.Conn, in *workerproto.Frame) {
	returned := &workerproto.FunctionReturn{Number: in.Call.Number, Result: workerproto.Result{Error: new("broken")}}
	_ = (&workerproto.Frame{Type: workerproto.Return, Return: returned}).Write(c)
}

func TestWorkersTakeTurnsAtEachMessage(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(answering(`{"error":"broken"}`, nil), named("0"))
		for i := 1; i < 10; i++ {
			r.connect(adding, func(p *Peer) { p.App = "other" })
			r.connect(adding, named(fmt.Sprint(i)))
		}
		commands := map[string]int{}
		for n := range int64(200) {
			worker, _ := r.handle(Command, &v1.Add{N: n})
			commands[worker]++
			r.handle(Event, &v1.Added{N: n})
		}
		for _, w := range r.Workers() {
			want := Tally{Tasks: 40}
			if w.Name == "0" {
				want.Failures = 40
			}
			if w.App == "app" && (commands[w.Name] != 20 || w.Recent != want) {
				t.Errorf("worker %s got %d of 200 commands, and has the tally %+v", w.Name, commands[w.Name], w.Recent)
			}
		}
		<-time.After(historySteps * historyStep)
		if got := r.Workers()[0].Recent; got != (Tally{}) {
			t.Errorf("old tasks still count: %+v", got)
		}
	})
}

func TestARetryReachesTheOnlyHealthyWorker(t *testing.T) {
	for _, result := range []string{`{"error":"broken"}`, `{"reject":{"reason":"NO"}}`, `{"state":[0,1]}`} {
		withRig(t, func(t *testing.T, r rig) {
			const workers = 4
			r.connect(adding)
			for range workers - 1 {
				r.connect(answering(result, []byte(badData)))
			}
			// By turns alone, each of these events would always meet the same worker.
			succeeded := map[int64]bool{}
			for n := range int64(workers * workers) {
				if _, ok := r.handle(Event, &v1.Added{N: n % workers}); ok {
					succeeded[n%workers] = true
				}
			}
			if len(succeeded) != workers {
				t.Errorf("after %s, only these events have succeeded: %v", result, succeeded)
			}
		})
	}
}

func TestARetryWaitsForNoOtherWorker(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(func(net.Conn, *workerproto.Frame) {}, named("stuck"))
		go r.handle(Event, &v1.Added{N: 1})
		<-time.After(longWait)
		r.connect(answering(`{"error":"broken"}`, nil), named("broken"))
		for range 3 {
			if worker, _ := r.handle(Event, &v1.Added{N: 2}); worker != "broken" {
				t.Errorf("the event went to worker %q", worker)
			}
		}
	})
}

func TestAWorkerThatFailsQuicklyGetsOnlyItsShare(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(calling(raising), withFunctions)
		for range 9 {
			r.connect(calling(echo), withFunctions)
		}
		var calls sync.WaitGroup
		for n := range 200 {
			calls.Go(func() {
				if r.call(fmt.Sprint(n), time.Minute) == nil {
					return
				}
				if err := r.call(fmt.Sprint(n), time.Minute); err != nil {
					t.Errorf("the retry of call %d has failed too: %v", n, err)
				}
			})
			synctest.Wait()
		}
		calls.Wait()
		if got := r.Workers()[0].Recent; got != (Tally{20, 20}) {
			t.Errorf("of 200 calls, the broken worker has %+v", got)
		}
	})
}
