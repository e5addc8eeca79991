package remote

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/workerproto"
	sinkv1 "writ/proto/writ/sink/v1"
	v1 "writ/test/proto/writ/conformance/v1"
)

func withFunctions(p *Peer) { p.Functions = true }

// calling is a worker that runs handlers, and passes each call to a function in another goroutine.
func calling(function func(net.Conn, *workerproto.Frame)) func(net.Conn, *workerproto.Frame) {
	return func(c net.Conn, in *workerproto.Frame) {
		if in.Type == workerproto.Call {
			go function(c, in)
		} else {
			adding(c, in)
		}
	}
}

// echo returns a call's request after 20 seconds.
func echo(c net.Conn, in *workerproto.Frame) {
	<-time.After(20 * time.Second)
	returned := &workerproto.FunctionReturn{Number: in.Call.Number, Result: workerproto.Result{Reply: &in.Call.Message.Data}}
	_ = (&workerproto.Frame{Type: workerproto.Return, Return: returned, Data: in.Data}).Write(c)
}

func (r rig) call(request string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, reply, err := r.Call(ctx, r.kind, workerproto.FunctionCall{Key: request}, []byte(request))
	if err == nil && string(reply) != request {
		return errors.New("it got the reply to another call")
	}
	return err
}

func wantUnknown(t *testing.T, err error) {
	t.Helper()
	if err == nil || errors.Is(err, ErrNotCalled) {
		t.Fatalf("got %v, want an unknown outcome", err)
	}
}

func TestSlowCallsDelayNoHandlerAndALeavingWorkerFinishesThem(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(adding) // its library has no sink functions
		if err := r.call("a", time.Minute); !errors.Is(err, ErrNotCalled) {
			t.Fatal(err)
		}
	})
	withRig(t, func(t *testing.T, r rig) {
		var worker net.Conn
		r.connect(calling(func(c net.Conn, in *workerproto.Frame) {
			if in.Call.Key == "a" {
				worker = c
			}
			echo(c, in)
		}), withFunctions)
		large, results := strings.Repeat("x", 2*controlBytes), make(chan error)
		wantUnknown(t, r.call(large, time.Second)) // its late result must not end the connection
		for _, request := range []string{"a", "b"} {
			go func() { results <- r.call(request, time.Minute) }()
		}
		synctest.Wait()
		if began := time.Now(); r.add(1) != nil || time.Since(began) > 0 {
			t.Error("a handler waited for a function")
		}
		send(worker, workerproto.Leave)
		if err := errors.Join(<-results, <-results); err != nil {
			t.Error(err)
		}
		if synctest.Wait(); len(r.Workers()) > 0 {
			t.Error("the worker cannot leave")
		}
	})
}

func TestALateHandlerDoesNotEndRunningCalls(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		delay := workerproto.AnswerTimeout + time.Second
		r.connect(func(c net.Conn, in *workerproto.Frame) {
			if in.Type == workerproto.Tasks {
				<-time.After(delay)
				delay = 0
			}
			calling(echo)(c, in)
		}, withFunctions)
		result := make(chan error)
		go func() { result <- r.call("a", time.Minute) }()
		synctest.Wait()
		if began := time.Now(); r.add(1) == nil || time.Since(began) != workerproto.AnswerTimeout || r.CanCall(r.kind) == nil {
			t.Error("the late worker has kept its task, or still gets work")
		}
		if err := errors.Join(<-result, r.add(1)); err != nil {
			t.Error(err)
		}
	})
}

func TestAWorkerThatStaysLateLosesItsCalls(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(func(net.Conn, *workerproto.Frame) {}, withFunctions)
		began, result := time.Now(), make(chan error)
		go func() { result <- r.call("a", time.Hour) }()
		synctest.Wait()
		_ = r.add(1) // it is never answered
		if wantUnknown(t, <-result); time.Since(began) != workerproto.AnswerTimeout+callGrace {
			t.Errorf("the call was lost after %v", time.Since(began))
		}
	})
}

func stopsWhenTold(c net.Conn, in *workerproto.Frame) {
	if in.Type == workerproto.Unwanted {
		returned := &workerproto.FunctionReturn{Number: in.Number, Result: workerproto.Result{NotYet: &workerproto.NotYet{Reason: "STOPPED"}}}
		_ = (&workerproto.Frame{Type: workerproto.Return, Return: returned}).Write(c)
	}
}

func TestAFunctionThatStopsHasAnUnknownOutcome(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(stopsWhenTold, withFunctions)
		notice := make(chan struct{})
		time.AfterFunc(time.Minute, func() { close(notice) })
		ctx, cancel := context.WithTimeout(workerproto.WithUnwanted(t.Context(), notice), time.Hour)
		defer cancel()
		if result, _, err := r.Call(ctx, r.kind, workerproto.FunctionCall{}, nil); err != nil || result.Error == nil || result.NotYet != nil {
			t.Errorf("got %+v, %v", result, err)
		}
	})
}

func TestAFunctionIsToldAfterItsTimeout(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(stopsWhenTold, withFunctions)
		notice := make(chan struct{})
		ctx, cancel := context.WithTimeout(workerproto.WithUnwanted(t.Context(), notice), time.Second)
		defer cancel()
		_, _, err := r.Call(ctx, r.kind, workerproto.FunctionCall{}, nil)
		running, ok := errors.AsType[*RunningError](err)
		if !ok {
			t.Fatalf("got %v", err)
		}
		close(notice)
		if result, _, err := running.Result(); err != nil || result.Error == nil {
			t.Errorf("got %+v, %v", result, err)
		}
	})
}

func TestFunctionsThatHangAreLimited(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(calling(func(net.Conn, *workerproto.Frame) {}), withFunctions)
		for range maxCalls {
			wantUnknown(t, r.call("a", time.Second))
		}
		if err := r.call("a", time.Second); !errors.Is(err, ErrNotCalled) || r.CanCall(r.kind) == nil || r.add(1) != nil {
			t.Errorf("got %v, want a refusal that spares the handlers", err)
		}
	})
}

func TestAFunctionThatKillsWorkersSparesTheOldest(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		start := func() {
			<-time.After(time.Second)
			r.connect(calling(func(c net.Conn, _ *workerproto.Frame) { _ = c.Close() }), withFunctions)
		}
		start()
		start()
		newestOriginal := r.Workers()[1].Since
		for i := range 2 * maxKills {
			wantUnknown(t, r.call("poison", time.Minute))
			if i > 0 && !errors.Is(r.call("poison", time.Minute), errNoReplacement) {
				t.Fatal("the call did not wait for the replacement")
			}
			start()
		}
		if r.Workers()[0].Since.After(newestOriginal) {
			t.Error("the second worker was killed too")
		}
	})
}

func TestAFunctionsReplySurvivesARenamedField(t *testing.T) {
	body, _ := proto.Marshal(&v1.Receipt{Id: "r1"})
	raw, renamed := &sinkv1.Answer{Taken: true, Headers: ReplyHeaders(), Body: body}, (&v1.Label{}).ProtoReflect().Descriptor()
	if got, err := withJSONBody(raw, renamed); err != nil || strings.ReplaceAll(string(got.GetBody()), " ", "") != `{"label":"r1"}` {
		t.Errorf("got %v, %v", got, err)
	}
	raw.Cut = true
	if _, err := withJSONBody(raw, renamed); err == nil {
		t.Error("a part of a reply was taken for the whole")
	}
}
