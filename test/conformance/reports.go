package conformance

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

// vendorLimit is the limit of the application's sink function.
const vendorLimit = 16

// await skips frames until one of the given type satisfies a condition, which may be nil.
func (n scriptedNode) await(want workerproto.FrameType, condition func(*workerproto.Frame) bool) *workerproto.Frame {
	n.t.Helper()
	for {
		f, err := workerproto.Read(n.in, func() int { return workerproto.MaxFrame })
		n.must(err)
		if f.Type == want && (condition == nil || condition(f)) {
			return f
		}
	}
}

// greet sends the first ping of a node that reads reports, and returns the free places.
func (n scriptedNode) greet() int {
	n.t.Helper()
	n.send(workerproto.Header{Type: workerproto.Ping, Node: "n1", Current: true, Takeovers: true, Reports: true}, nil)
	return n.receive(workerproto.Room).Places[0].Free
}

// reports checks that a worker describes its failures, keeps its limit, and stays for its calls when it stops.
func reports(t *testing.T, w Worker) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stop := sync.OnceFunc(w.Start(t, "http://"+listener.Addr().String()))
	defer stop()
	defer func() { _ = listener.Close() }()

	lost := upgrade(t, listener)
	if free := lost.greet(); free != vendorLimit || !lost.query.Has("reports") {
		t.Fatalf("a worker with %v has %d free places", lost.query, free)
	}
	result := func(number uint64, request *v1.Charge) workerproto.Result {
		lost.call(number, request)
		return lost.await(workerproto.Return, nil).Return.Result
	}
	if r := result(1, &v1.Charge{N: 102}); r.Error == nil || strings.Contains(*r.Error, "\n") || !strings.Contains(r.Stack, "conformance") || r.Unencodable {
		t.Errorf("a function that fails returns %+v", r)
	}
	if r := result(2, &v1.Charge{N: 107}); r.Error == nil || !r.Unencodable {
		t.Errorf("a reply that cannot be encoded arrives as %+v", r)
	}
	for i := range uint64(vendorLimit) {
		lost.callWith(workerproto.FunctionCall{Number: 3 + i, Ticket: fmt.Sprint(i), Memo: "s", Attempt: 2, Key: "k"}, &v1.Charge{N: 106})
	}
	lost.await(workerproto.Room, func(f *workerproto.Frame) bool { return f.Places[0].Free == 0 && f.Number == 2+vendorLimit })
	if r := result(100, &v1.Charge{N: 1}); r.NotYet == nil || !r.NotYet.Full {
		t.Errorf("a call above the limit returns %+v", r)
	}
	go stop()
	if !lost.await(workerproto.Leave, nil).Stay {
		t.Error("the worker does not stay for its calls")
	}
	lost.must(lost.conn.Close())

	n := upgrade(t, listener)
	defer func() { _ = n.conn.Close() }()
	free := n.greet()
	status := n.await(workerproto.Pong, nil).Status
	if free != 0 || !n.query.Has("leaving") || !status.Keeps || len(status.Orphans) != vendorLimit {
		t.Fatalf("the worker returns with %v, %d free places and %+v", n.query, free, status)
	}
	for _, o := range status.Orphans {
		if o.Memo != "s" || o.Attempt != 2 || o.State != workerproto.Running {
			t.Errorf("an orphan is %+v", o)
		}
		n.send(workerproto.Header{Type: workerproto.Dismiss, Ticket: o.Ticket, Forget: o.Ticket == "0"}, nil)
	}
	n.await(workerproto.Leave, func(f *workerproto.Frame) bool { return !f.Stay })
	n.send(workerproto.Header{Type: workerproto.Bye}, nil)
}
