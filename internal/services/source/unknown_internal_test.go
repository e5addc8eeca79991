package source

import (
	"fmt"
	"strings"
	"testing"

	"writ/base/model"
	sourcev1 "writ/proto/writ/source/v1"
)

// The records of a topic or table end in an unfinished reply, in the old and the new format.
func TestUnknownOutcomeIsNotRepeated(t *testing.T) {
	t.Parallel()
	for _, marked := range []bool{false, true} {
		for _, reason := range []string{model.ReplyTimeout, model.ReplyAbandoned} {
			t.Run(fmt.Sprint(reason, ", marked: ", marked), func(t *testing.T) {
				t.Parallel()
				b := newBench(t)
				s := b.sources()
				s.cfg.Meta().GetSources()["in"].Json = `{"idempotency_key": "header:id", ` + someRoutes + "}"
				d, err := s.definition(s.cfg.Meta(), "in")
				if err != nil {
					t.Fatal(err)
				}
				record := &sourcev1.Record{
					Key: []byte("a"), Type: []byte("plain"), Body: []byte(fiveEuros),
					Headers: []*sourcev1.Record_Header{{Name: []byte("id"), Value: []byte("k")}},
				}
				command, _ := d.convert(recordOf(&sourcev1.Problem{Original: record}), smallLimits)
				b.must(&sourcev1.Report{Retention: shortRetention})
				b.batch(0, command)
				ended := concluded(command, &model.Rejection{Reason: reason}).(*sourcev1.Problem)
				if !marked { // as formats before 5 have stored it
					ended.OutcomeUnknown = nil
				}
				b.must(ended)
				// Problem 2 is a copy with the same key that could not be read at first.
				b.must(&sourcev1.Batch{After: 1, Problems: []*sourcev1.Problem{{Original: record}}})

				res, err := s.Retry(t.Context(), &sourcev1.RetryRequest{Name: "in", Numbers: []uint64{1, 2}})
				if err != nil || len(b.sent) != 1 || !res.GetProblems()[0].GetOutcomeUnknown() || res.GetProblems()[1].GetState() != sourcev1.Problem_DUPLICATE {
					t.Fatalf("%v: %d commands were sent, and the problems are %v", err, len(b.sent), res)
				}

				b.must(&sourcev1.Retried{Number: 1, Command: command})
				if len(b.sent) != 2 {
					t.Fatal("the explicit retry sent nothing")
				}
				b.must(concluded(b.sent[1], &model.Rejection{Reason: "NO_FUNDS"}))
				status, err := s.Status(t.Context(), &sourcev1.StatusRequest{Name: "in", From: 1})
				if p := status.GetProblems()[0]; err != nil || !p.GetOutcomeUnknown() || !strings.Contains(p.GetReason(), "NO_FUNDS") {
					t.Errorf("%v: after a rejected retry, the problem is %v", err, p)
				}
			})
		}
	}
}

func TestRejectionThatQuotesATimeoutIsKnown(t *testing.T) {
	t.Parallel()
	rejection := &model.Rejection{Reason: "NO", Message: model.ReplyTimeout + ": not really"}
	if p := rejected(&sourcev1.Command{}, rejection); OutcomeUnknown(p) {
		t.Errorf("%v counts as unknown", p)
	}
}
