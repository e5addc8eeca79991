package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

// alarms is a kind that sets ten timers at once and counts those that fire.
type alarms struct {
	mu    sync.Mutex
	early []string
}

func (k *alarms) kinds() []entity.Definer {
	alarm := entity.NewKind[*wrapperspb.Int64Value]("alarm")
	entity.Handle(alarm, func(c *entity.Context, s *wrapperspb.Int64Value, cmd *wrapperspb.StringValue) (*wrapperspb.Int64Value, error) {
		if d, isSet := strings.CutPrefix(cmd.GetValue(), "set "); isSet {
			after, err := time.ParseDuration(d)
			for i := range 10 {
				c.SetTimer(fmt.Sprint(i), entity.Timer{After: after, Command: &wrapperspb.StringValue{Value: "fire"}})
			}
			return s, err
		}
		if early := time.Until(c.Due()); early > 0 {
			k.mu.Lock()
			defer k.mu.Unlock()
			k.early = append(k.early, early.String())
		}
		s.Value++
		return s, nil
	})
	return append(account.Kinds(), alarm)
}

// What is listed of timers: by time, by entity, those that are late and those that
// are parked, from any node, without their messages.
func TestTimersAreListed(t *testing.T) { virtual.Test(t, testTimersAreListed) }

func testTimersAreListed(t *testing.T) {
	k := &alarms{}
	failing := entity.NewKind[*wrapperspb.Int64Value]("failing")
	entity.Handle(failing, func(c *entity.Context, s *wrapperspb.Int64Value, cmd *wrapperspb.StringValue) (*wrapperspb.Int64Value, error) {
		if cmd.GetValue() == "fire" {
			return nil, errors.New("as told")
		}
		c.SetTimer("bomb", entity.Timer{Command: &wrapperspb.StringValue{Value: "fire"}})
		c.SetTimer("later", entity.Timer{After: time.Hour, CatchUp: entity.CatchUpOnce, Every: time.Minute, Event: &wrapperspb.StringValue{Value: "x"}, To: entity.To("alarm", "0")})
		return s, nil
	})
	c := newSecuredCluster(t, 3, func(cfg *node.Config) { cfg.Kinds = append(k.kinds(), failing) })
	cl := c.client()
	for i := range 3 {
		cmd := &wrapperspb.StringValue{Value: fmt.Sprint("set ", time.Duration(1+i)*time.Hour)}
		if _, err := cl.Submit(t.Context(), "alarm", fmt.Sprint(i), "k", cmd, client.SubmitOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := cl.Submit(t.Context(), "failing", "f", "k", &wrapperspb.StringValue{}, client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range c.names {
		admin := c.adminOf(name)
		list := func(req *nodev1.ListTimersRequest) (found []*nodev1.TimerInfo) {
			t.Helper()
			for shard := range uint32(4) {
				found = append(found, eventually(t, func(ctx context.Context) (found []*nodev1.TimerInfo, err error) {
					req.Shard = shard
					stream, err := admin.ListTimers(ctx, req)
					for err == nil {
						var info *nodev1.TimerInfo
						if info, err = stream.Recv(); err == nil {
							found = append(found, info)
						}
					}
					if errors.Is(err, io.EOF) {
						err = nil
					}
					return found, err
				})...)
			}
			return found
		}
		parked := eventually(t, func(context.Context) ([]*nodev1.TimerInfo, error) {
			found := list(&nodev1.ListTimersRequest{ParkedOnly: true})
			if len(found) != 1 {
				return nil, fmt.Errorf("%d timers are parked", len(found))
			}
			return found, nil
		})[0]
		if parked.GetName() != "bomb" || parked.GetTimer().GetAttempts() != 8 || !strings.Contains(parked.GetTimer().GetReason(), "as told") ||
			parked.GetLate() <= 0 || parked.GetBytes() == 0 || parked.GetTimer().GetMessage().GetData() != nil {
			t.Errorf("parked: %v", parked)
		}
		for what, tt := range map[string]struct {
			req  *nodev1.ListTimersRequest
			want int
		}{
			"by time":    {&nodev1.ListTimersRequest{}, 31},
			"kind":       {&nodev1.ListTimersRequest{Kind: "alarm"}, 30},
			"rare kind":  {&nodev1.ListTimersRequest{Kind: "failing", WithoutSagas: true}, 1},
			"own tenant": {&nodev1.ListTimersRequest{Tenant: secured.Tenant, WithoutSagas: true}, 31},
			"tenant":     {&nodev1.ListTimersRequest{Tenant: "other"}, 0},
			"entity":     {&nodev1.ListTimersRequest{Tenant: secured.Tenant, Kind: "failing", Id: "f"}, 2},
			"late":       {&nodev1.ListTimersRequest{LateOnly: true}, 0}, // parked: it waits for no time
			"its late":   {&nodev1.ListTimersRequest{Tenant: secured.Tenant, Kind: "failing", Id: "f", LateOnly: true}, 1},
			"not parked": {&nodev1.ListTimersRequest{Kind: "alarm", ParkedOnly: true}, 0},
		} {
			found := list(tt.req)
			if len(found) != tt.want {
				t.Errorf("%s: %d timers, want %d", what, len(found), tt.want)
			}
			for _, info := range found {
				if info.GetEntity().GetKind() == "alarm" && (info.GetLate() != 0 || info.GetTimer().GetMessage().GetType() != "google.protobuf.StringValue") {
					t.Errorf("%s: %v", what, info)
				}
			}
		}
		counts := map[string]uint64{}
		groups := list(&nodev1.ListTimersRequest{Count: true})
		for _, info := range groups {
			counts[info.GetEntity().GetKind()+">"+info.GetTimer().GetDestination().GetKind()] += info.GetCount()
		}
		if got := fmt.Sprint(counts); got != "map[alarm>:30 failing>:1 failing>alarm:1]" || len(groups) > 5 {
			t.Errorf("%d groups have the counts %s", len(groups), got)
		}
		for shard := range uint32(4) { // at most, and the earliest come first
			stream, err := admin.ListTimers(t.Context(), &nodev1.ListTimersRequest{Shard: shard, Limit: 7})
			noError(t, err)
			n, last := 0, int64(0)
			for info, err := stream.Recv(); err == nil; info, err = stream.Recv() {
				if info.GetTimer().GetDue() < last {
					t.Errorf("%v comes behind one of %d", info, last)
				}
				n, last = n+1, info.GetTimer().GetDue()
			}
			if n > 7 {
				t.Errorf("shard %d: %d timers", shard, n)
			}
		}
	}
}
