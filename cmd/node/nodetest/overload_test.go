package nodetest_test

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/problem"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
)

// CPU time is free in virtual time, so a low limit on calls and a slow handler set the capacity here.
func TestNodeServesThroughOverload(t *testing.T) { virtual.Test(t, testNodeServesThroughOverload) }

func testNodeServesThroughOverload(t *testing.T) {
	const capacity = 20
	var executed, answered atomic.Int64
	c := nodetest.Start(t, 1, func() []entity.Definer {
		k := entity.NewKind[*wrapperspb.Int64Value]("slow")
		entity.Handle(k, func(_ *entity.Context, state, _ *wrapperspb.Int64Value) (*wrapperspb.Int64Value, error) {
			<-time.After(time.Second)
			executed.Add(1)
			return state, nil
		})
		return []entity.Definer{k}
	}, func(cfg *node.Config) {
		cfg.Limits = node.DefaultLimits()
		cfg.Limits.Gateway.InFlight, cfg.Caps.Memory, cfg.Web.API = capacity, 256<<20, "on"
	})
	conn, err := virtual.DialGRPC(c.Addresses("n1").GRPC)
	if err != nil {
		t.Fatal(err)
	}
	listed := func() bool {
		status, err := nodev1.NewAdminServiceClient(conn).Status(t.Context(), &nodev1.StatusRequest{Links: true})
		if !status.GetReady() {
			t.Errorf("the node is not ready: %v", err)
		}
		return slices.ContainsFunc(status.GetProblems(), func(p *writv1.Problem) bool {
			return p.GetCode() == problem.NodeOverloaded && p.GetSubject().GetNode() == "n1"
		})
	}
	var calls sync.WaitGroup
	offer := func(rate, seconds int) {
		for range rate * seconds {
			<-time.After(time.Second / time.Duration(rate))
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if _, err := c.Client().Submit(ctx, "slow", client.NewKey(), "k", wrapperspb.Int64(1), client.SubmitOptions{}); err == nil {
					answered.Add(1)
				}
			})
		}
	}

	offer(3*capacity, 8)
	if !listed() || answered.Load() < 6*capacity {
		t.Errorf("%d answers; listed as overloaded: %t", answered.Load(), listed())
	}
	for range capacity { // fill the places that have just become free
		calls.Go(func() { offer(1, 1) })
	}
	<-time.After(time.Second + time.Microsecond)
	resp, err := http.Get("http://" + c.Addresses("n1").HTTP + "/v1/slow/a")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After")); resp.StatusCode != http.StatusTooManyRequests || seconds < 2 {
		t.Errorf("%s with the headers %v", resp.Status, resp.Header)
	}

	calls.Wait()
	<-time.After(10 * time.Second)
	if want := int64(25 * capacity); listed() || answered.Load() != want || executed.Load() != want {
		t.Errorf("%d executed and %d answered of %d; listed as overloaded: %t", executed.Load(), answered.Load(), want, listed())
	}
}
