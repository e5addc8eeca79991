package auditlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
)

func TestFloodAndOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var lines strings.Builder
		var up atomic.Bool
		writes := make(chan []*nodev1.Order, 100)
		l := New("n1", time.Now, func(_ context.Context, entries []*nodev1.Order) error {
			if !up.Load() {
				return errors.New("no leader")
			}
			writes <- entries
			return nil
		}, slog.New(slog.NewTextHandler(&lines, nil)))
		go l.Run(t.Context())
		l.Begin("on-call", "", "MoveShard", &nodev1.MoveShardRequest{To: "n2"})("OK")
		<-time.After(time.Hour)
		up.Store(true)
		if got := <-writes; len(got) != 1 || got[0].GetRequests()[0] != `shard=0 to="n2"` {
			t.Errorf("after the outage: %v", got)
		}
		for i := range 5000 {
			l.Refused("", fmt.Sprint(i), fmt.Sprint(i), &nodev1.MoveShardRequest{To: "graffiti"}, "UNAUTHENTICATED")
		}
		<-time.After(time.Hour)
		if got := <-writes; len(got) != 1 || got[0].GetCount() != 5000 || len(writes) > 0 {
			t.Errorf("%v, and %d more writes", got, len(writes))
		}
		if text := lines.String(); strings.Count(text, "\n") > 20 || strings.Contains(text, "graffiti") || !strings.Contains(text, `"order given" who=on-call`) {
			t.Errorf("the node's log:\n%s", text)
		}
	})
}

func TestFloodOfNamedRefusals(t *testing.T) {
	t.Parallel()
	var lines strings.Builder
	now := time.Now()
	l := New("n1", func() time.Time { return now }, nil, slog.New(slog.NewTextHandler(&lines, nil)))
	for i := range 1000 {
		l.Refused(fmt.Sprint("corp:", i), "", "MoveShard", nil, "DENIED")
	}
	if logged := strings.Count(lines.String(), "\n"); len(l.recent) != maxNamed+1 || logged > 2*maxNamed {
		t.Errorf("%d entries, %d lines", len(l.recent), logged)
	}
	now = now.Add(2 * shareFor)
	l.Refused("corp:later", "", "MoveShard", nil, "DENIED")
	if entries := l.Unwritten(); entries[len(entries)-1].GetWho() != "corp:later" {
		t.Errorf("after the flood: %v", entries[len(entries)-1])
	}
}

func TestNobodyPushesOthersOut(t *testing.T) {
	t.Parallel()
	log, long := new(nodev1.AuditLog), []string{strings.Repeat("x", 2000)}
	rare := []*nodev1.Order{{First: 1, Who: "job", Method: "Upgrade", Outcome: "OK"}, {First: 2, Who: "shop", Outcome: "DENIED"}}
	Add(log, rare...)
	Add(log, rare...)
	for i := range int64(100) {
		Add(log, &nodev1.Order{First: 10 + i, Who: "job", Method: "CopyShard", Outcome: "OK", Requests: long},
			&nodev1.Order{First: 10 + i, Node: "n2", Outcome: "UNAUTHENTICATED", Requests: long})
	}
	kept := log.GetOrders()
	if kept[0] != rare[0] || kept[1] != rare[1] || len(kept)+int(log.GetDropped()) != 202 || proto.Size(log) > logBytes+refusedBytes+1024 {
		t.Errorf("%d entries, %d dropped, %d bytes", len(kept), log.GetDropped(), proto.Size(log))
	}
	if res := List(log, nil, &nodev1.ListOrdersRequest{Who: "job", Limit: 1}); res.GetOrders()[0].GetFirst() != 109 || res.GetMore() == 0 {
		t.Errorf("the newest: %v", res)
	}
}

func TestRequestsHoldNoSecrets(t *testing.T) {
	t.Parallel()
	for want, request := range map[string]proto.Message{
		`class=SINK set=["mail"]`:    &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{"mail": `{"password": "p"}`}},
		`reason="s3://host/a\ndown"`: &nodev1.ChangeLaneRequest{Reason: "s3://u:p/q@host/a?sig=s\ndown"},
		`json=…`:                     &nodev1.Definition{Json: "p"},
		`list_hash=…`:                &nodev1.PromiseRequest{ListHash: []byte("p")},
	} {
		if got := describe(request); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestWrongClockDoesNotDateLaterEntries(t *testing.T) {
	t.Parallel()
	now := time.Now()
	clock := now.AddDate(1, 0, 0)
	l := New("n1", func() time.Time { return clock }, nil, slog.New(slog.DiscardHandler))
	l.Refused("ann", "", "Move", nil, "DENIED")
	clock = now
	l.Refused("bob", "", "Move", nil, "DENIED")
	if first := l.Unwritten()[0]; first.GetWho() != "bob" || first.GetFirst() != now.UnixNano() {
		t.Errorf("the oldest entry is %v, want bob's at %d", first, now.UnixNano())
	}
}
