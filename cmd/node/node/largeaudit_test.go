package node_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// A shard that is too large to be read in every round is not recounted after a start. Its replicas are compared all the
// same, its lanes are checked while events flow, and it is recounted after its next scrub.
func TestLargeShardIsAuditedWithoutRecounts(t *testing.T) {
	virtual.Test(t, testLargeShardIsAuditedWithoutRecounts)
}

func testLargeShardIsAuditedWithoutRecounts(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) {
		newActing().conf(cfg)
		cfg.Shards = 1
		document := entity.NewKind[*testingv1.Order]("document")
		entity.Handle(document, func(_ *entity.Context, s, cmd *testingv1.Order) (*testingv1.Sum, error) {
			s.Notes = cmd.GetNotes()
			return &testingv1.Sum{}, nil
		})
		cfg.Kinds = append(cfg.Kinds, document)
	})
	c.settle()
	for i := range 80 {
		noise := make([]byte, 100_000)
		rand.Read(noise)
		cmd := &testingv1.Order{Notes: []string{fmt.Sprintf("%x", noise)}}
		noError(t, second(c.client().Submit(t.Context(), "document", fmt.Sprint(i), "k", cmd, clientOptions())))
	}
	c.stop()
	c.start()
	metric := func(name string) float64 {
		t.Helper()
		found := regexp.MustCompile(`(?m)^` + name + `\S* (.*)$`).FindStringSubmatch(c.metrics(t.Context(), "n1"))
		if found == nil {
			t.Fatalf("there is no metric %s", name)
		}
		value, err := strconv.ParseFloat(found[1], 64)
		noError(t, err)
		return value
	}
	expect := func(when string, recounts float64) {
		t.Helper()
		age := float64(time.Now().Unix()) - metric("writ_audit_finished_timestamp_seconds")
		if got := metric("writ_audit_recounts_total"); got != recounts || age > 3000 || metric("writ_effect_per_key_ratio") != 1 {
			t.Errorf("%s: %v recounts, want %v; the replicas were compared %v s ago", when, got, recounts, age)
		}
	}
	<-time.After(time.Minute)
	expect("after the start", 0)

	noError(t, c.nodes["n1"].Propose(t.Context(), 0, c.haunt(1)))
	eventually(t, func(context.Context) (bool, error) {
		if metric(`writ_audit_findings{finding="phantom"}`) != 1 {
			return false, fmt.Errorf("after %v lanes, the phantom is not found", metric("writ_audit_lanes_checked_total"))
		}
		return true, nil
	})
	expect("after a change", 0)

	if os.Getenv("WRIT_LONG") != "" {
		<-time.After(5 * time.Hour)
		expect("before the second scrub", 0)
		<-time.After(2 * time.Hour)
		expect("after the second scrub", 1)
		return
	}
	c.auditShard(c.admin(), 0)
	expect("after an operator's audit", 1)
}
