package conformance

import (
	"net"
	"strings"
	"testing"
	"time"

	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

func (n scriptedNode) tell(what workerproto.FrameType, number uint64) {
	n.send(workerproto.Header{Type: what, Number: number}, nil)
}

func (n scriptedNode) bid(number uint64, ticket string, fence uint64, want workerproto.FrameType) *workerproto.Frame {
	n.t.Helper()
	n.send(workerproto.Header{Type: workerproto.Bid, Number: number, Ticket: ticket, Fence: fence}, nil)
	return n.receive(want)
}

// takeovers checks that a call with a ticket outlives its connection, and obeys only its latest owner.
func takeovers(t *testing.T, w Worker) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer w.Start(t, "http://"+listener.Addr().String())()
	defer func() { _ = listener.Close() }()

	lost := acceptWorker(t, listener)
	lost.callWith(workerproto.FunctionCall{Number: 1, Ticket: "runs", Key: "k", InDoubt: true}, &v1.Charge{N: 106})
	lost.callWith(workerproto.FunctionCall{Number: 2, Ticket: "large", Key: strings.Repeat("k", workerproto.LargeReply)}, &v1.Charge{N: 1})
	lost.receive(workerproto.Ready)
	lost.tell(workerproto.Fetch, 2)
	lost.receive(workerproto.Return)
	lost.must(lost.conn.Close())

	n := acceptWorker(t, listener)
	defer func() { _ = n.conn.Close() }()
	if s := n.ping(); s == nil || !s.Keeps || s.Running != 1 || s.Elsewhere["vendor"] != 1 || len(s.Orphans) != 2 || s.Orphans[0].Source.Kind != "box" {
		t.Fatalf("the status is %+v", s)
	}
	n.bid(1, "k", 5, workerproto.Gone)
	n.bid(2, "large", 0, workerproto.Granted)
	n.receive(workerproto.Ready)
	n.bid(3, "large", 5, workerproto.Granted)
	size := n.receive(workerproto.Ready).Size
	n.send(workerproto.Header{Type: workerproto.Fetch, Number: 3, Done: []uint64{2}}, nil)
	if f := n.receive(workerproto.Return); f.Return.Number != 3 || int64(len(f.Data)) != size {
		t.Errorf("a reply of %d bytes arrives as %+v, with %d", size, f.Return, len(f.Data))
	}
	n.send(workerproto.Header{Type: workerproto.Bid, Number: 4, Ticket: "large", Fence: 6, Done: []uint64{3}}, nil)
	n.receive(workerproto.Gone)

	if held := n.bid(5, "runs", 5, workerproto.Granted).Held; !held.InDoubt || held.Timeout <= 0 || held.Timeout >= time.Hour.Microseconds() {
		t.Errorf("the running call is %+v", held)
	}
	n.bid(6, "runs", 6, workerproto.Granted)
	n.bid(7, "runs", 5, workerproto.Gone)
	n.bid(8, "runs", 6, workerproto.Gone)
	for _, stale := range []workerproto.FrameType{workerproto.Unwanted, workerproto.Release} {
		n.tell(stale, 5)
		if s := n.receive(workerproto.Gone).Status; s.Running != 0 {
			t.Errorf("after a former owner's %s, the status is %+v", stale, s)
		}
	}
	n.tell(workerproto.Release, 6)
	if s := n.receive(workerproto.Gone).Status; s.Elsewhere["vendor"] != 1 {
		t.Errorf("after a release, the status is %+v", s)
	}
	n.bid(9, "runs", 7, workerproto.Granted)
	n.tell(workerproto.Unwanted, 9)
	if returned := n.receive(workerproto.Return).Return; returned.Number != 9 || returned.Result.Error == nil {
		t.Errorf("the function that has stopped returns %+v", returned)
	}
}
