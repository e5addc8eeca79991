package conformance

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

// scriptedNode is a node's end of a worker's connection. A test sends each frame itself, because a real node would
// repeat the calls of a lost connection.
type scriptedNode struct {
	t     *testing.T
	conn  net.Conn
	in    *bufio.Reader
	query url.Values // of the handshake
}

func acceptWorker(t *testing.T, listener net.Listener) scriptedNode {
	t.Helper()
	n := upgrade(t, listener)
	n.ping()
	return n
}

func upgrade(t *testing.T, listener net.Listener) scriptedNode {
	t.Helper()
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	n := scriptedNode{t: t, conn: conn, in: bufio.NewReader(conn)}
	n.must(conn.SetDeadline(time.Now().Add(time.Minute)))
	request, err := http.ReadRequest(n.in)
	n.must(err)
	n.query = request.URL.Query()
	_, err = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+workerproto.Upgrade+"\r\n\r\n")
	n.must(err)
	return n
}

func (n scriptedNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n scriptedNode) send(header workerproto.Header, data []byte) {
	n.must((&workerproto.Frame{Header: header, Data: data}).Write(n.conn))
}

func (n scriptedNode) receive(want workerproto.FrameType) *workerproto.Frame {
	n.t.Helper()
	f, err := workerproto.Read(n.in, func() int { return workerproto.MaxFrame })
	n.must(err)
	if f.Type != want {
		n.t.Fatalf("the worker sent %+v, want %s", f.Header, want)
	}
	return f
}

// ping returns once the worker has read all earlier frames.
func (n scriptedNode) ping() *workerproto.Status {
	n.send(workerproto.Header{Type: workerproto.Ping, Node: "n1", Current: true, Takeovers: true}, nil)
	return n.receive(workerproto.Pong).Status
}

func (n scriptedNode) call(number uint64, request *v1.Charge) {
	n.callWith(workerproto.FunctionCall{Number: number, Key: "k"}, request)
}

// callWith completes a call to the sink "vendor", and sends it.
func (n scriptedNode) callWith(call workerproto.FunctionCall, request *v1.Charge) {
	data, err := proto.Marshal(request)
	n.must(err)
	call.Sink, call.ID = "vendor", "a"
	call.Tenant, call.Source = "default", workerproto.Address{Kind: "box", ID: "a"}
	call.Timeout = time.Hour.Microseconds()
	call.Message = workerproto.Message{Type: string(proto.MessageName(request)), Data: workerproto.Span{0, uint32(len(data))}}
	n.send(workerproto.Header{Type: workerproto.Call, Call: &call}, data)
}

// unwantedCalls checks that a function learns of a lost connection, and of a call that is given up.
func unwantedCalls(t *testing.T, w Worker) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer w.Start(t, "http://"+listener.Addr().String())()
	defer func() { _ = listener.Close() }()
	stops, awaitsStop := &v1.Charge{N: 106}, &v1.Charge{N: 100}

	lost := acceptWorker(t, listener)
	lost.call(1, stops)
	lost.ping()
	lost.must(lost.conn.Close())

	n := acceptWorker(t, listener)
	defer func() { _ = n.conn.Close() }()
	n.call(1, awaitsStop)
	n.receive(workerproto.Return)

	n.call(2, stops)
	n.ping()
	n.send(workerproto.Header{Type: workerproto.Unwanted, Number: 2}, nil)
	if returned := n.receive(workerproto.Return).Return; returned.Number != 2 || returned.Result.Error == nil {
		t.Errorf("the function that has stopped returns %+v", returned)
	}
}
