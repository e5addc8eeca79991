package combined

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"writ/actors/entity"
	"writ/test/check"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/combined/v1"
)

const meterKind entity.Name[*v1.Desk] = "meter"

// batches sends commands in HTTP batches, and repeats those without an outcome. It leaves some responses half read.
type batches struct {
	defaults
	requests []*request
}

func (*batches) kinds(release) []entity.Definer {
	k := meterKind.Kind(entity.Window(deskWindow))
	entity.Handle(k, func(_ *entity.Context, s *v1.Desk, cmd *v1.Request) (*v1.Request, error) {
		if s.Requested == nil {
			s.Requested = map[string]int64{}
		}
		s.Requested[cmd.GetCause()]++
		return cmd, nil
	})
	return []entity.Definer{k}
}

func (b *batches) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		var open []*request
		for range pick(u.Rand, 1, 4, 12) {
			cause := w.newCause("use")
			open = append(open, newRequest(entity.Ref{Tenant: secured.Tenant, Kind: string(meterKind), ID: idOf(u.IntN(8))}, cause, &v1.Request{Cause: cause}))
		}
		b.requests = append(b.requests, open...)
		began := time.Now()
		for lines := pick(u.Rand, 0, len(open)/2, math.MaxInt); len(open) > 0 && time.Since(began) < time.Minute; lines = math.MaxInt {
			postBatch(w, pick(u.Rand, w.addresses(httpPort)...), open, lines)
			open = slices.DeleteFunc(open, func(q *request) bool { return q.verdict == check.Executed })
			if !u.wait(2 * time.Second) {
				return
			}
		}
		if len(open) > 0 && w.healthySince(began) && !w.timeMayBeWrong(began, time.Now()) {
			w.report(violated("a healthy cluster executes a batch", "%v", open))
		}
		u.wait(15 * time.Second)
	}}
}

// batchLine is a line of a batch's response, or the refusal of the whole batch.
type batchLine struct {
	Line                  int
	Key, Executed, Reason string
	Reply                 struct{ Cause string }
}

// postBatch sends requests to one node, and hangs up after a number of lines.
func postBatch(w *world, address string, requests []*request, lines int) {
	unanswered := batchLine{Executed: "unknown", Reason: "no line"}
	answers := make([]*batchLine, len(requests))
	defer func() {
		for i, q := range requests {
			answer := cmp.Or(answers[i], &unanswered)
			w.learn(q, map[string]check.Verdict{"yes": check.Executed, "no": check.Refused, "unknown": check.Unknown}[answer.Executed], answer.Reason, nil)
		}
	}()
	var body strings.Builder
	for _, q := range requests {
		fmt.Fprintf(&body, `{"kind": %q, "id": %q, "key": %q, "issued_at": %q, "command": {"@type": "Request", "cause": %[3]q}}`+"\n",
			q.Kind, q.ID, q.cause, q.issuedAt.Format(time.RFC3339Nano))
	}
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.credentials.URL(address+"/v1/:batch"), strings.NewReader(body.String()))
	w.must(err)
	res, err := w.credentials.HTTP(secured.Application).Do(req)
	if err != nil {
		return
	}
	defer res.Body.Close()
	for scanner := bufio.NewScanner(res.Body); lines > 0 && scanner.Scan(); lines-- {
		var answer batchLine
		switch i := -1; {
		case json.Unmarshal(scanner.Bytes(), &answer) != nil: // the connection broke within the line
			return
		case res.StatusCode != http.StatusOK:
			unanswered = answer
		default:
			i += answer.Line
			if i < 0 || i >= len(requests) || answers[i] != nil || answer.Key != requests[i].cause || answer.Executed == "yes" && answer.Reply.Cause != answer.Key {
				w.report(violated("a batch has one line for each command", "%s among the answers to %v", scanner.Bytes(), requests))
				return
			}
			answers[i] = &answer
		}
	}
}

func (b *batches) check(w *world) error {
	meters := map[string]*v1.Desk{}
	for _, q := range b.requests {
		if meters[q.ID] == nil {
			meter, _, err := get(w, meterKind, q.Tenant, q.ID)
			if err != nil {
				return err
			}
			meters[q.ID] = meter
		}
		w.checkEffects(q, meters[q.ID].GetRequested()[q.cause])
		if q.verdict == check.Executed {
			w.count(batchedExecuted)
		}
	}
	return nil
}
