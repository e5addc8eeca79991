package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
	accountv1 "writ/proto/writ/account/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const desks entity.Name[*testingv1.Sum] = "desk"

func deskAct() entity.Command[*testingv1.Sum, *testingv1.Act, *testingv1.Sum] {
	return entity.NewCommand[*testingv1.Act, *testingv1.Sum](desks)
}

func desk() entity.Definer {
	var asked atomic.Int64
	k := desks.Kind()
	deskAct().Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
		s.Orders++
		switch what := a.GetWhat(); {
		case what == "invalid":
			return nil, errors.Join(c.Invalid("lines[2].sku", "is empty"), c.Invalid("to", "is %d", 0))
		case what == "reject":
			return nil, c.RejectWith(entity.Details{"free": "3"}, entity.OutOfRange, "FEW", "too few")
		case what == "never", what == "soon" && asked.Add(1) < 3:
			return nil, c.NotYet(time.Millisecond, "SHUT", "not open")
		case what == "later": // the client does not try again, so its deadline cannot end an attempt
			return nil, c.NotYet(time.Minute, "SHUT", "not open")
		}
		return s, nil
	})
	return k
}

func TestRefusalsAtEveryEntryPoint(t *testing.T) {
	t.Parallel()
	at := startNode(t, func(c *node.Config) { c.Kinds, c.Web.API = append(account.Kinds(), desk()), "on" }).Addresses()
	t.Run("typed", func(t *testing.T) { t.Parallel(); typedCalls(t, at.GRPC) })
	t.Run("command line", func(t *testing.T) { t.Parallel(); refusalsOnTheCommandLine(t, towards("--addr", at.GRPC)) })

	conn, err := virtual.DialGRPC(at.GRPC)
	noError(t, err)
	defer func() { _ = conn.Close() }()
	service := writv1.NewEntityServiceClient(conn)
	stream, err := service.SubmitStream(t.Context())
	noError(t, err)
	for _, tt := range []struct {
		what, reason, name, value string
		status                    int
	}{
		{"invalid", "INVALID", "field.lines[2].sku", "is empty", 400},
		{"never", "NOT_YET", "waits_for", "SHUT", 409},
		{"reject", "FEW", "free", "3", 402},
	} {
		command, _ := anypb.New(&testingv1.Act{What: tt.what})
		req := &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: "desk", Id: "raw"}, IdempotencyKey: "k", Command: command}
		_, unary := service.Submit(t.Context(), req)
		_ = stream.Send(req) // Recv tells
		streamed, err := stream.Recv()
		noError(t, err)
		post, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+at.HTTP+"/v1/desk/raw/Act", strings.NewReader(`{"what":"`+tt.what+`"}`))
		post.Header.Set("Idempotency-Key", "k")
		res, err := http.DefaultClient.Do(post)
		noError(t, err)
		body, _ := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if res.StatusCode != tt.status || (res.Header.Get("Retry-After") == "1") != (tt.what == "never") || !strings.Contains(string(body), `"executed":"no"`) {
			t.Errorf("%s: %s %v %s", tt.what, res.Status, res.Header, body)
		}
		for _, answer := range []any{status.Convert(unary).Details(), status.FromProto(streamed.GetRejection()).Details(), string(body)} {
			result{out: fmt.Sprint(answer)}.says(t, 0, `"`+tt.reason+`"`, `"`+tt.name+`"`, `"`+tt.value+`"`)
		}
	}
}

func typedCalls(t *testing.T, addr string) {
	t.Helper()
	ctx := t.Context()
	cl, err := client.New(client.Config{Addresses: []string{addr}})
	noError(t, err)
	defer func() { _ = cl.Close() }()
	_, _, err = client.Call(ctx, cl, deskAct(), "a", "k", &testingv1.Act{What: "invalid"})
	if e, ok := errors.AsType[*client.Error](err); !ok || fmt.Sprint(e.Fields()) != "map[lines[2].sku:is empty to:is 0]" {
		t.Error(err)
	}
	if sum, out, err := client.Call(ctx, cl, deskAct(), "a", "k", &testingv1.Act{What: "soon"}); err != nil || sum.GetOrders() != 1 || out.Attempts < 3 {
		t.Error(sum, out, err)
	}
	for range 2 {
		_, _, err = client.Call(ctx, cl, deskAct(), "a", "r", &testingv1.Act{What: "reject"})
		if r, ok := errors.AsType[*client.RejectedError](err); !ok || fmt.Sprint(r.Details()) != "map[free:3]" {
			t.Error(err)
		}
	}
	if sum, state, err := client.Get(ctx, cl, desks, "a"); err != nil || sum.GetOrders() != 1 || state.Version != 2 {
		t.Error(sum, state, err)
	}
	_, out, err := client.Call(ctx, cl, entity.NewCommand[*testingv1.Act, *testingv1.Told](desks), "a", "other", &testingv1.Act{})
	if _, ok := errors.AsType[*client.TypeError](err); !ok || out == nil || !client.IsUnknown(err) {
		t.Error(out, err)
	}
	if day, _, err := client.Ask(ctx, cl, account.Day, account.StatementID, &accountv1.DayQuery{}); err != nil || day == nil {
		t.Error(day, err)
	}
	short, cancel := context.WithTimeout(ctx, 8*time.Second)
	defer cancel()
	_, _, err = client.Call(short, cl, deskAct(), "a", "n", &testingv1.Act{What: "later"})
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonNotYet || e.Unknown || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func refusalsOnTheCommandLine(t *testing.T, call caller) {
	t.Helper()
	const key = " --kind desk --id b --key k --command writ.testing.v1.Act --json"
	call(t, strings.Fields(`submit --json {"what":"invalid"}`+key)...).says(t, exitcode.Refused, "2 problems: lines[2].sku: is empty; to: is 0", `"field.to": "is 0"`)
	call(t, strings.Fields(`submit --json {"what":"reject"}`+key)...).says(t, exitcode.Rejected, `too few, free="3"`, `"free": "3"`)
	call(t, strings.Fields("outcome"+key)...).says(t, 0, `"free": "3"`)
	var lines []byte
	for i, l := range [][2]string{{"c", "later"}, {"c", "ok"}, {"d", "reject"}, {"e", "invalid"}, {"f", "ok"}} {
		lines = fmt.Appendf(lines, `{"kind":"desk","id":%q,"key":"%d","command":{"@type":"writ.testing.v1.Act","what":%q}}`+"\n", l[0], i, l[1])
	}
	file := filepath.Join(t.TempDir(), "commands")
	noError(t, os.WriteFile(file, lines, 0o600))
	call(t, "submit", issuedNow(), "--file", file, "--timeout", "8s").says(t, exitcode.NotExecuted, `key "0": NOT_YET`, `key "1": HELD`, `free="3"`, `key "3": INVALID`, "executed 1,")
}
