package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/workerproto"
)

func withTakeovers(p *Peer) { p.Functions, p.Takeovers = true, true }

func tell(c net.Conn, h workerproto.Header) { _ = (&workerproto.Frame{Header: h}).Write(c) }

func sendReply(c net.Conn, number uint64, size uint32) {
	returned := &workerproto.FunctionReturn{Number: number, Result: workerproto.Result{Reply: &workerproto.Span{0, size}}}
	_ = (&workerproto.Frame{Type: workerproto.Return, Return: returned, Data: make([]byte, size)}).Write(c)
}

// start makes a call with a timeout of a minute in the background.
func (r rig) start(custody *Custody) <-chan error {
	result := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(WithCustody(context.Background(), custody), time.Minute)
		defer cancel()
		_, _, err := r.Call(ctx, r.kind, workerproto.FunctionCall{}, nil)
		result <- err
	}()
	synctest.Wait()
	return result
}

func holding(c net.Conn, in *workerproto.Frame) {
	tell(c, workerproto.Header{Type: workerproto.Granted, Number: in.Number, Held: &workerproto.Held{}})
	sendReply(c, in.Number, 0)
}

func lacking(c net.Conn, in *workerproto.Frame) {
	tell(c, workerproto.Header{Type: workerproto.Gone, Number: in.Number})
}

func TestACallFollowsItsWorkerToANewConnection(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(func(c net.Conn, _ *workerproto.Frame) { _ = c.Close() }, withTakeovers)
		result := r.start(&Custody{Ticket: "a"})
		<-time.After(reconnectTime / 2)
		r.connect(holding, withTakeovers)
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

func TestATakeoverWaitsForEveryWorker(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(lacking, withTakeovers)
		wantUnknown(t, <-r.start(&Custody{Ticket: "a", Fence: 1}))
		r.connect(func(c net.Conn, in *workerproto.Frame) {
			<-time.After(20 * time.Second)
			holding(c, in)
		}, withTakeovers)
		if err := <-r.start(&Custody{Ticket: "a", Fence: 1}); err != nil {
			t.Error(err)
		}
	})
}

func TestAHandoverSkipsOnlyPromisedCalls(t *testing.T) {
	for _, c := range []struct {
		ticket              string
		library             func(*Peer)
		keeps, leaves, want bool
	}{
		{"a", withTakeovers, true, false, true},
		{"", withTakeovers, true, false, false},
		{"a", withFunctions, true, false, false},
		{"a", withTakeovers, false, false, false},
		{"a", withTakeovers, true, true, false},
	} {
		withRig(t, func(t *testing.T, r rig) {
			r.connect(func(conn net.Conn, _ *workerproto.Frame) {
				tell(conn, workerproto.Header{Type: workerproto.Gone, Status: &workerproto.Status{Keeps: c.keeps}})
				if c.leaves {
					send(conn, workerproto.Leave)
				}
			}, c.library)
			custody := &Custody{Ticket: c.ticket}
			result := r.start(custody)
			<-time.After(minSkipped)
			early := custody.Transferable()
			synctest.Wait()
			if got := custody.Transferable(); early || got != c.want {
				t.Errorf("%+v: got %v before the pong, and then %v", c, early, got)
			}
			t.Log(<-result)
		})
	}
}

func TestAFunctionWithoutATicketIsToldOfAnElection(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(stopsWhenTold, withFunctions)
		ended := make(chan struct{})
		result := r.start(&Custody{Aborted: ended, Deposed: ended})
		close(ended)
		running, _ := errors.AsType[*RunningError](<-result)
		if result, _, err := running.Result(); err != nil || result.Error == nil {
			t.Errorf("got %+v, %v", result, err)
		}
	})
}

func TestLargeRepliesWaitAtTheirWorker(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		const size, fitting = 100_000, 3
		r.cfg.MaxBytes = fitting * size
		var fetched atomic.Int32
		r.connect(func(c net.Conn, in *workerproto.Frame) {
			if in.Type == workerproto.Call {
				tell(c, workerproto.Header{Type: workerproto.Ready, Number: in.Call.Number, Size: size})
			} else {
				fetched.Add(1)
				sendReply(c, in.Number, size)
			}
		}, withTakeovers)
		first := &Custody{Ticket: "first"}
		last := r.start(first)
		for i := range 50 {
			last = r.start(&Custody{Ticket: fmt.Sprint(i)})
		}
		first.Settle(true)
		synctest.Wait()
		if fetched.Load() != fitting+1 {
			t.Errorf("%d replies were fetched for one commit", fetched.Load())
		}
		if err := <-last; err != nil { // it has waited beyond its timeout
			t.Error(err)
		}
	})
}

func TestResultsMayWaitBehindLargeReplies(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		const calls = 10
		r.connect(func(c net.Conn, in *workerproto.Frame) {
			if in.Type == workerproto.Tasks {
				for number := range uint64(calls) {
					<-time.After(time.Second)
					sendReply(c, number+1, 2*workerproto.LargeReply)
				}
				adding(c, in)
			}
		}, withFunctions)
		for range calls {
			r.start(nil)
		}
		if err := r.add(1); err != nil {
			t.Error(err)
		}
	})
}

func TestNodesBeginWithDifferentWorkers(t *testing.T) {
	nodes, chosen := []workerproto.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}, map[int]bool{}
	for _, node := range nodes {
		withRig(t, func(_ *testing.T, r rig) {
			r.cfg.Node = node.ID
			r.cfg.Nodes = func() []workerproto.Node { return nodes }
			for i := range nodes {
				r.connect(func(c net.Conn, in *workerproto.Frame) {
					chosen[i] = true
					sendReply(c, in.Call.Number, 0)
				}, withFunctions)
			}
			t.Log(<-r.start(nil))
		})
	}
	if len(chosen) != len(nodes) {
		t.Errorf("only the workers %v have got calls", chosen)
	}
}
