package node_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/client"
	"writ/base/model"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// dial is a plain gRPC connection, without the retries of package client.
func (c *testCluster) dial(name string) *grpc.ClientConn {
	c.t.Helper()
	conn, err := c.credentials.Dial(c.nodes[name].Addresses().GRPC,
		grpc.WithDisableRetry(), grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(64<<20)))
	noError(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func command(t *testing.T, kind, id, key string, m proto.Message) *writv1.SubmitRequest {
	t.Helper()
	packed, err := anypb.New(m)
	noError(t, err)
	return &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: kind, Id: id}, IdempotencyKey: key, Command: packed}
}

// answer is what a client can see of a call.
type answer struct {
	code     codes.Code
	reason   string
	retry    bool
	replayed bool
	details  map[string]string
	text     string
}

func (a answer) String() string {
	return fmt.Sprintf("%v %s, retry %v, replayed %v, %v: %.200q", a.code, a.reason, a.retry, a.replayed, a.details, a.text)
}

// first reports whether the call was executed, and not by a call before it.
func (a answer) first() bool { return a.code == codes.OK && !a.replayed }

func submit(ctx context.Context, cl writv1.EntityServiceClient, req *writv1.SubmitRequest) answer {
	var header, trailer metadata.MD
	_, err := cl.Submit(ctx, req, grpc.Header(&header), grpc.Trailer(&trailer))
	a := answerOf(err)
	a.replayed = len(header.Get("idempotency-replayed"))+len(trailer.Get("idempotency-replayed")) > 0
	return a
}

// answerOf is what an error tells.
func answerOf(err error) answer {
	st := status.Convert(err)
	a := answer{code: st.Code(), text: st.Message()}
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			a.reason, a.details = d.GetReason(), d.GetMetadata()
			if d.GetDomain() != "writ" {
				a.reason = "domain " + d.GetDomain()
			}
		case *errdetails.RetryInfo:
			a.retry = d.GetRetryDelay().AsDuration() > 0
		}
	}
	return a
}

// TestOutcomeTable covers every row of the table in docs/reference/errors.md that can be
// provoked from outside, over the wire.
func TestOutcomeTable(t *testing.T) {
	t.Parallel()
	acts := newActing()
	c := newCluster(t, 1, acts.conf)
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	do := func(req *writv1.SubmitRequest) answer { return submit(t.Context(), cl, req) }
	act := func(key, what string, change func(*testingv1.Act)) *writv1.SubmitRequest {
		cmd := &testingv1.Act{What: what}
		if change != nil {
			change(cmd)
		}
		return command(t, "actor", "a", key, cmd)
	}
	reject := func(code model.Code, reason string) func(*testingv1.Act) {
		return func(a *testingv1.Act) { a.Code, a.Reason, a.Text = uint32(code), reason, "no" }
	}
	unknown := command(t, "actor", "a", "unknown", &testingv1.Act{What: "ok"})
	unknown.Command.Value = append(unknown.Command.GetValue(), 0x98, 0x06, 0x01) // field 99
	garbage := command(t, "actor", "a", "garbage", &testingv1.Act{What: "ok"})
	garbage.Command.Value = []byte{0xff, 0xff}
	atVersion := act("version", "ok", nil)
	atVersion.IfVersion = new(uint64(12345))
	cancelled := &writv1.OutcomeRequest{Entity: &writv1.EntityRef{Kind: "actor", Id: "a"}, IdempotencyKey: "cancelled", CommandType: "writ.testing.v1.Act"}
	if out, err := cl.Cancel(t.Context(), cancelled); err != nil || out.GetState() != writv1.OutcomeResponse_CANCELLED {
		t.Fatalf("cancel: %v, %v", out, err)
	}
	for _, row := range []struct {
		name   string
		req    *writv1.SubmitRequest
		code   codes.Code
		reason string
		retry  bool
		replay bool // send again: the same answer, flagged
		detail string
	}{
		{name: "executed", req: act("ok", "ok", nil), code: codes.OK, replay: true},
		{name: "rejected, the default code", req: act("r9", "reject", reject(model.FailedPrecondition, "WHY")), code: codes.FailedPrecondition, reason: "WHY", replay: true, detail: "outcome"},
		{name: "rejected, not found", req: act("r5", "reject", reject(model.NotFound, "WHY")), code: codes.NotFound, reason: "WHY", replay: true, detail: "outcome"},
		{name: "rejected, already exists", req: act("r6", "reject", reject(model.AlreadyExists, "WHY")), code: codes.AlreadyExists, reason: "WHY", replay: true, detail: "outcome"},
		{name: "rejected, permission denied", req: act("r7", "reject", reject(model.PermissionDenied, "WHY")), code: codes.PermissionDenied, reason: "WHY", replay: true, detail: "outcome"},
		{name: "rejected, out of range", req: act("r11", "reject", reject(model.OutOfRange, "WHY")), code: codes.OutOfRange, reason: "WHY", replay: true, detail: "outcome"},
		{name: "rejected with a word of the table", req: act("word", "reject", reject(model.NotFound, "OUTCOME_UNKNOWN")), code: codes.NotFound, reason: "OUTCOME_UNKNOWN", replay: true, detail: "outcome"},
		{name: "rejected with a code that is not allowed", req: act("r13", "reject", reject(13, "WHY")), code: codes.Internal, reason: "HANDLER_PANIC"},
		{name: "no key", req: act("", "ok", nil), code: codes.InvalidArgument, reason: "INVALID"},
		{name: "key too long", req: act(strings.Repeat("k", 256), "ok", nil), code: codes.InvalidArgument, reason: "TOO_LARGE", detail: "limit"},
		{name: "longest key", req: act(strings.Repeat("k", 255), "ok", nil), code: codes.OK, replay: true},
		{name: "unknown kind", req: command(t, "nothing", "a", "k", &testingv1.Act{}), code: codes.InvalidArgument, reason: "INVALID"},
		{name: "unknown command", req: command(t, "order", "a", "k", &testingv1.Act{}), code: codes.InvalidArgument, reason: "INVALID"},
		{name: "payload does not decode", req: garbage, code: codes.InvalidArgument, reason: "INVALID"},
		{name: "unknown field", req: unknown, code: codes.InvalidArgument, reason: "INVALID"},
		{name: "command too large", req: act("large", "ok", func(a *testingv1.Act) { a.Text = strings.Repeat("x", 5<<20) }), code: codes.InvalidArgument, reason: "TOO_LARGE", detail: "limit"},
		{name: "event too large", req: act("event", "emit", func(a *testingv1.Act) { a.ToKind, a.ToId, a.Bytes = "actor", "b", 5<<20 }), code: codes.InvalidArgument, reason: "TOO_LARGE", detail: "size"},
		{name: "too many rows", req: act("flood", "flood", func(a *testingv1.Act) { a.ToKind, a.ToId, a.Bytes = "actor", "b", 1001 }), code: codes.InvalidArgument, reason: "TOO_LARGE", detail: "limit"},
		{name: "key reused", req: act("ok", "ok", func(a *testingv1.Act) { a.Text = "other" }), code: codes.Aborted, reason: "KEY_REUSED"},
		{name: "rejected key reused", req: act("r5", "ok", nil), code: codes.Aborted, reason: "KEY_REUSED"},
		{name: "another version", req: atVersion, code: codes.Aborted, reason: "VERSION_MISMATCH", detail: "version"},
		{name: "cancelled", req: act("cancelled", "ok", nil), code: codes.FailedPrecondition, reason: "CANCELLED"},
		{name: "panic", req: act("panic", "panic", nil), code: codes.Internal, reason: "HANDLER_PANIC"},
		{name: "error that is not a rejection", req: act("error", "error", nil), code: codes.Internal, reason: "HANDLER_PANIC"},
		{name: "at least once, no key", req: command(t, "actor", "a", "", &testingv1.Touch{}), code: codes.OK},
	} {
		t.Run(row.name, func(t *testing.T) {
			got := do(row.req)
			if got.code != row.code || got.reason != row.reason || got.retry != row.retry || got.replayed {
				t.Fatalf("got %v, want %v %s, retry %v", got, row.code, row.reason, row.retry)
			}
			if _, there := got.details[row.detail]; row.detail != "" && !there {
				t.Errorf("detail %q is missing: %v", row.detail, got)
			}
			again := do(row.req)
			if row.replay && (!again.replayed || again.code != got.code || again.reason != got.reason || again.text != got.text || fmt.Sprint(again.details) != fmt.Sprint(got.details)) {
				t.Errorf("again: %v, want the first answer %v, flagged", again, got)
			}
			if !row.replay && row.code != codes.OK && (again.replayed || again.code != got.code || again.reason != got.reason) {
				t.Errorf("again: %v, first %v", again, got)
			}
		})
	}
	// A key belongs to a message, not to its bytes: here a field is sent twice.
	reencoded := act("ok", "ok", nil)
	reencoded.Command.Value = bytes.Repeat(reencoded.GetCommand().GetValue(), 2)
	if got := do(reencoded); got.code != codes.OK || !got.replayed {
		t.Errorf("an equal message in other bytes: %v, want a replay", got)
	}
	future := act("future", "ok", nil)
	future.IssuedAt = timestamppb.New(time.Now().Add(2 * time.Minute)) // more than the allowance
	if got := do(future); got.code != codes.InvalidArgument || got.reason != "INVALID" {
		t.Errorf("issued in seven hours: %v", got)
	}
	// A key whose command failed in a way that stores nothing is free.
	if got := do(act("panic", "ok", nil)); !got.first() {
		t.Errorf("key of a handler that panicked, with another payload: %v", got)
	}
}

// TestLongTexts covers that no text breaks the answer: it is cut, and details are
// bounded.
func TestLongTexts(t *testing.T) { virtual.Test(t, testLongTexts) }

func testLongTexts(t *testing.T) {
	acts := newActing()
	c := newCluster(t, 1, acts.conf)
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	for name, text := range map[string]string{"ascii": "x", "runes": "€", "percent": "%", "not printable": "\x01"} {
		req := command(t, "actor", "a", name, &testingv1.Act{What: "reject", Code: uint32(model.NotFound), Reason: strings.Repeat("R", 5000), Text: strings.Repeat(text, 1<<20)})
		got := submit(t.Context(), cl, req)
		if got.code != codes.NotFound || len(got.text) > 2<<10 || len(got.text) < 1000 || len(got.reason) > 64 {
			t.Errorf("%s: text of %d bytes, reason of %d: %v", name, len(got.text), len(got.reason), got)
		}
		if again := submit(t.Context(), cl, req); again.text != got.text || !again.replayed {
			t.Errorf("%s: the replay differs: %v", name, again)
		}
	}
}

// TestInFlight covers the rows about callers that leave while their commands wait.
func TestInFlight(t *testing.T) { virtual.Test(t, testInFlight) }

func testInFlight(t *testing.T) {
	acts := newActing()
	c := newCluster(t, 1, acts.conf)
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	wait := func(key string) *writv1.SubmitRequest {
		return command(t, "actor", "a", key, &testingv1.Act{What: "wait", Text: key})
	}
	first := make(chan answer, 1)
	go func() { first <- submit(t.Context(), cl, wait("k")) }()
	<-acts.began

	// Whoever does not wait long enough knows nothing; whoever leaves before the
	// turn of its command came is not executed at all.
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if got := submit(short, cl, wait("late")); got.code != codes.DeadlineExceeded || got.reason != "" {
		t.Errorf("deadline in the queue: %v", got)
	}
	left, leave := context.WithCancel(t.Context())
	leave()
	if got := submit(left, cl, wait("left")); got.code != codes.Canceled {
		t.Errorf("caller that left: %v", got)
	}
	// The server has a clock of its own for the deadline. It reads what comes over one
	// connection in order: once this one is answered it knows that nobody waits.
	submit(t.Context(), cl, command(t, "actor", "b", "k", &testingv1.Act{What: "ok"}))
	close(acts.finish)
	if got := <-first; !got.first() {
		t.Errorf("first call: %v", got)
	}
	if got := submit(t.Context(), cl, wait("k")); got.code != codes.OK || !got.replayed {
		t.Errorf("same key later: %v", got)
	}
	out, err := cl.Outcome(t.Context(), &writv1.OutcomeRequest{Entity: &writv1.EntityRef{Kind: "actor", Id: "a"}, IdempotencyKey: "late", CommandType: "writ.testing.v1.Act"})
	if err != nil || out.GetState() != writv1.OutcomeResponse_NEVER_SEEN {
		t.Errorf("a command whose deadline passed in the queue: %v, %v; want NEVER_SEEN", out, err)
	}
}

// TestQuorumLost covers UNAVAILABLE.
func TestQuorumLost(t *testing.T) { virtual.Test(t, testQuorumLost) }

func testQuorumLost(t *testing.T) {
	acts := newActing()
	c := newSecuredCluster(t, 3, acts.conf)
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	c.stopNodes("n2", "n3")
	// Without a quorum: unknown if the record was proposed under a leadership that then
	// ended, else not executed; always UNAVAILABLE, always with a hint.
	answers := make(chan answer)
	const calls = 20
	for i := range calls {
		go func() {
			answers <- submit(t.Context(), cl, command(t, "actor", fmt.Sprint("e", i), "k", &testingv1.Act{What: "ok"}))
		}()
	}
	check := func(got answer) {
		t.Helper()
		if got.code != codes.Unavailable || (got.reason != "NOT_EXECUTED" && got.reason != "OUTCOME_UNKNOWN") || !got.retry {
			t.Errorf("without a quorum: %v", got)
		}
	}
	for range calls {
		check(<-answers)
	}
	// All of these may have been under leaderships that had not ended; later ones are not.
	eventually(t, func(ctx context.Context) (answer, error) {
		got := submit(ctx, cl, command(t, "actor", "later", client.NewKey(), &testingv1.Act{What: "ok"}))
		check(got)
		if got.reason != "NOT_EXECUTED" {
			return got, fmt.Errorf("%v", got)
		}
		return got, nil
	})
}
