package nodetest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

func TestExplainShowsWhyCodeHasFailed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const buggy entity.Name[*v1.Told] = "buggy"
		const inStack = "failures_test.go:"
		failIn := func(part, id string) {
			if part == id {
				panic("a bug in the " + part)
			}
		}
		k, pay := buggy.Kind(), entity.NewSink[*v1.Told, *v1.Told](buggy, "pay", `{"worker": {"unknown": "park"}}`)
		pay.ForSagas(k)
		saga := entity.NewCommand[*v1.Told, *v1.Told](buggy).Saga(k, 0)
		paid := entity.NewStep[*v1.Told](saga, "paid")
		saga.Start(func(c *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
			failIn("handler", c.ID())
			return saga.Reply(state, pay.Request(c.ID(), cmd).Harmless().Then(paid)), nil
		})
		paid.Handle(func(c *entity.Context, state, _ *v1.Told) (*entity.Next, error) {
			failIn("step", c.ID())
			return saga.Finish(state), nil
		})
		c := startApp(t, 3, worker.App{Name: "bugs", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{
			worker.Function(pay, func(_ context.Context, call worker.SinkCall, request *v1.Told) (*v1.Told, error) {
				failIn("function", call.ID)
				return request, nil
			}),
		}})
		c.DefineSinks(`{"pay": {}}`)
		cluster := adminclient.NewCluster(c.Credentials.Admin(secured.View, c.Addresses("n1").GRPC))
		defer cluster.Close()
		monitor := nodev1.NewMonitorServiceClient(cluster.Conn(adminclient.HasShards))
		for _, failing := range [][2]string{{"function", "The function of sink pay has failed 1 time"}, {"handler", "The handler of"}, {"step", "Step paid of"}} {
			part, want := failing[0], failing[1]
			if _, err := c.Client().Submit(t.Context(), string(buggy), part, "k", &v1.Told{}, client.SubmitOptions{}); err != nil && strings.Contains(err.Error(), "a bug") {
				t.Errorf("the caller gets %v", err)
			}
			<-time.After(2 * time.Second)
			text := writ(t, c, "explain", "--entity", "buggy/"+part, "--key", "k")
			stored, failure, _ := strings.Cut(text, "\n"+want)
			if !strings.Contains(failure, "a bug in the "+part) || !strings.Contains(failure, inStack) || strings.Contains(stored, ".go:") {
				t.Errorf("the failure of the %s is explained as:\n%s", part, text)
			}
			overview, err := monitor.Failures(t.Context(), &nodev1.FailuresRequest{KindsOnly: true})
			if !proto.Equal(overview, &nodev1.FailuresResponse{Kinds: []string{"buggy"}}) {
				t.Errorf("after the failure of the %s, the overview gets %v, %v", part, overview, err)
			}
		}
		bystander := "n1"
		if strings.Contains(writ(t, c, "explain", "--entity", "buggy/handler"), "last on node n1") {
			bystander = "n2"
		}
		if text := writ(t, c, "cluster", "compact", "--purge-log", "--node", bystander); strings.Contains(text, "failures of user code") {
			t.Errorf("a complete purge says:\n%s", text)
		}
		for _, part := range []string{"handler", "function"} {
			if text := writ(t, c, "explain", "--entity", "buggy/"+part); strings.Contains(text, inStack) {
				t.Errorf("after a purge:\n%s", text)
			}
		}
		c.Kill("n3")
		<-time.After(time.Minute)
		if text := writ(t, c, "cluster", "compact", "--purge-log", "--node", "n1"); !strings.Contains(text, "node n3 may still have failures") {
			t.Errorf("a purge that cannot reach a node says:\n%s", text)
		}
	})
}
