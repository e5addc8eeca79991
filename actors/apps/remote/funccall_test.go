package remote

import (
	"strings"
	"testing"

	"writ/base/workerproto"
	"writ/connectors"
)

func TestReplyThatAWorkerHasCut(t *testing.T) {
	const limit = workerproto.MaxReply
	for _, c := range []struct {
		name       string
		sent, size int
		cut        bool
	}{
		{"below the limit", limit - 1, 0, false},
		{"at the limit", limit, limit, false},
		{"above the limit", limit, limit + 1, true},
	} {
		got := FunctionOutcome(&workerproto.Result{Reply: &workerproto.Span{}, ReplySize: c.size}, make([]byte, c.sent))
		if got.Outcome != connectors.Taken || got.Answer.Cut != c.cut || got.Answer.Size != c.size {
			t.Errorf("%s: the outcome is %v, cut is %v, and the size is %d", c.name, got.Outcome, got.Answer.Cut, got.Answer.Size)
		}
	}
}

func TestUnreadableRequestFailsWithoutEffect(t *testing.T) {
	unread := &workerproto.NotYet{Reason: UnreadableRequest, Message: "its request Ship: zip", Unreachable: true}
	got := FunctionOutcome(&workerproto.Result{NotYet: unread}, nil)
	if got.Outcome != connectors.Trouble || got.NotYet || !strings.Contains(got.Reason, "cannot read its request Ship") {
		t.Errorf("the result is %+v", got)
	}
}
