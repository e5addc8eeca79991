package gateway_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/account"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// silentLeader answers no call.
type silentLeader struct{}

func (silentLeader) Route(ctx context.Context, _ *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAReadThatWaitsForAVersionIsNoProblem(t *testing.T) {
	t.Parallel()
	registry, err := model.NewRegistry(account.Kinds()...)
	must(t, err)
	for minVersion, problems := range map[uint64]int{0: 1, 7: 0} {
		synctest.Test(t, func(t *testing.T) {
			service, err := gateway.NewEntityService(gateway.EntityConfig{
				Registry: registry, Forwarder: silentLeader{}, Credentials: auth.OpenCredentials(),
				Limits: rpc.DefaultLimits(), Logger: slog.New(slog.DiscardHandler),
			})
			must(t, err)
			limited, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_, err = service.Read(limited, &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: "account", Id: "a"}, MinVersion: minVersion})
			if listed := service.Problems("n1"); err == nil || len(listed) != problems {
				t.Errorf("min_version %d: error %v, problems %v", minVersion, err, listed)
			}
		})
	}
}
