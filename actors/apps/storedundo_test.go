package apps_test

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/actors/apps/remote"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/workerproto"
)

// orderApp returns a saga that reserves, and is then undone with an empty Release. Like every library, its worker
// refuses a Release that breaks the rule, which is "", "required" or "validator", unless that is due. It appends the
// commands that it runs to ran.
func orderApp(t *testing.T, rule string, ran *[]string) func() []entity.Definer {
	t.Helper()
	source := fmt.Sprintf(`syntax = "proto3"; package a; import "writ/schema/v1/options.proto"; import "google/protobuf/empty.proto";
		message S {} message Reserve {} message Release { optional string why = 1 [(writ.schema.v1.field).required = %v]; }`, rule == "required")
	app, err := manifest.Parse(fmt.Appendf(nil, `{"app": "a", "protos": {"a.proto": %q}, "kinds": [
		{"name": "order", "state": "a.S", "commands": [{"message": %[2]q, "reply": %[2]q, "saga": {"steps": [{"name": "done"}]}}]},
		{"name": "stock", "state": "a.S", "commands": [{"message": "a.Reserve", "reply": "a.S"}, {"message": "a.Release", "reply": "a.S"}]}]}`,
		source, "google.protobuf.Empty"))
	if err != nil {
		t.Fatal(err)
	}
	request := func(message string) workerproto.Request {
		return workerproto.Request{To: workerproto.Address{Kind: "stock", ID: "tea"}, Message: workerproto.Message{Type: message}}
	}
	handle := func(kind string, step workerproto.Step) workerproto.Result {
		switch {
		case step.Saga != nil:
			return workerproto.Result{Reject: &workerproto.Rejection{Code: uint32(entity.FailedPrecondition), Reason: "DECLINED"}}
		case kind == "order":
			reserve := request("a.Reserve")
			reserve.Undo = new(request("a.Release"))
			return workerproto.Result{Next: &workerproto.Next{Action: "request", Requests: []workerproto.Request{reserve}, Then: "done"}}
		case rule != "" && step.Message.Type == "a.Release" && step.Due == 0:
			return workerproto.Result{Invalid: []workerproto.FieldError{{Field: "why", Problem: "is required"}}}
		}
		*ran = append(*ran, step.Message.Type)
		return workerproto.Result{Reply: &workerproto.Span{}}
	}
	return func() []entity.Definer {
		return app.Kinds(apps.Runner{Pool: remote.NewPool(remote.Config{
			Logger: slog.New(slog.DiscardHandler),
			Direct: func(in *workerproto.Frame) (*workerproto.Frame, error) {
				out := &workerproto.Frame{Type: workerproto.Results}
				for _, task := range in.Tasks {
					out.Results = append(out.Results, []workerproto.Result{handle(task.Kind, task.Steps[0])})
				}
				return out, nil
			},
		})})
	}
}

func TestStoredUndoPassesTheRulesOfALaterDeploy(t *testing.T) {
	place := entity.NewCommand[*emptypb.Empty, *emptypb.Empty](entity.Name[*emptypb.Empty]("order"))
	for _, c := range []struct {
		stored, deployed string
		want             []string
	}{
		{"", "required", []string{"a.Reserve", "a.Release"}},
		{"", "validator", []string{"a.Reserve", "a.Release"}},
		{"required", "required", []string{"a.Reserve"}},
	} {
		var ran []string
		entitytest.Run(t, orderApp(t, c.stored, &ran), func(t *testing.T, w *entitytest.World) {
			release := w.Hold("stock")
			entitytest.Start(t, w.Client(), place, "o", &emptypb.Empty{})
			w.Deploy(orderApp(t, c.deployed, &ran))
			release()
			w.Quiesce()
			if !slices.Equal(ran, c.want) {
				t.Errorf("%+v: the stock has run %v", c, ran)
			}
		})
	}
}
