package entity

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/base/commandjson"
	sinkv1 "writ/proto/writ/sink/v1"
)

// A Ledger stands in for a receiver's reply: it has enums in repeated messages.
func TestAnswerThatWouldLoseDataIsUnreadable(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		`{"ended": [{"state": "TAKEN", "added": "x"}, {"state": 9}, {"state": null}], "counts": {"taken": 1.0}, "more": {}}`: "<nil>",
		`{"ended": [{"state": "TAKEN"}, {"state": "taken"}]}`:                                                                `not "taken"`,
		`{"ended": [{"state": "DISPUTED"}]}`:                                                                                 `not "DISPUTED"`,
		`{"ended": [{"State": "TAKEN"}]}`:                                                                                    `spelled "state"`,
		`{"Counts": {}}`:                                                                                                     `spelled "counts"`,
	} {
		for _, taken := range []bool{true, false} {
			if !taken {
				want = "<nil>" // the handler must hear of a decline, whatever its body
			}
			_, err := decodeAnswer[*emptypb.Empty, *sinkv1.Ledger](&sinkv1.Answer{Taken: taken, Body: []byte(body)}, commandjson.Discard{})
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s, taken %t: %v, want %s", body, taken, err, want)
			}
		}
	}
	body := &sinkv1.Answer{Taken: true, Body: []byte(`{"ended": [{"state": "DISPUTED"}]}`)}
	sink := NewSink[*emptypb.Empty, *sinkv1.Ledger](Name[*emptypb.Empty]("k"), "s", "").AcceptUnknownEnums()
	if a, err := decodeAnswer[*emptypb.Empty, *sinkv1.Ledger](body, sink.discard); err != nil || len(a.Reply.GetEnded()) != 1 {
		t.Errorf("with AcceptUnknownEnums: %v, %v", a.Reply, err)
	}
}
