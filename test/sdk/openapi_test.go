package sdk

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/examples/guides"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// TestOpenAPI has an independent validator check the description of kinds that use every route, and compares its
// schemas with what the node accepts.
func TestOpenAPI(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: needs Python")
	}
	t.Parallel()
	python := tool(t, "python/bin/python")
	kinds := func() []entity.Definer {
		k := entity.NewKind[*durationpb.Duration]("meter")
		entity.Handle(k, func(_ *entity.Context, s, _ *durationpb.Duration) (*durationpb.Duration, error) { return s, nil })
		entity.Handle(k, func(_ *entity.Context, s *durationpb.Duration, _ *wrapperspb.UInt64Value) (*durationpb.Duration, error) {
			return s, nil
		})
		return append(guides.Kinds(), guides.Revenue(1, time.UTC), k)
	}
	c := nodetest.Start(t, 1, kinds, func(cfg *node.Config) { cfg.Web.API = "on" })
	url := "http://" + c.Addresses("n1").HTTP
	processtest.Run(t, process.Command{Args: []string{python, "testdata/openapi.py", url}})
}
