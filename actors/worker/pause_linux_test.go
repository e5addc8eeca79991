package worker

import (
	"log/slog"
	"os/exec"
	"testing"

	"writ/actors/entity"
	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

func TestAPauseDuringAHandlerDoesNotEndTheWorker(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow")
	}
	paused := false
	k := entity.NewKind[*v1.Box]("box")
	entity.Handle(k, func(_ *entity.Context, b *v1.Box, _ *v1.Add) (*v1.Box, error) {
		err := exec.CommandContext(t.Context(), "sh", "-ec", "kill -STOP $PPID; sleep 5.2; kill -CONT $PPID; sleep 0.2").Run()
		paused = err == nil
		return b, err
	})
	registry, err := entity.NewRegistry(k)
	if err != nil {
		t.Fatal(err)
	}
	in := &workerproto.Frame{}
	step := workerproto.Step{Handler: workerproto.Command, Message: in.AddMessage("writ.conformance.v1.Add", nil)}
	in.Tasks = []workerproto.Task{{Kind: "box", Steps: []workerproto.Step{step}}}
	w := &worker{registry: registry, stuck: make(chan struct{}, 1), cfg: Config{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}}
	if _, err := w.runFrame(in); err != nil || !paused {
		t.Fatalf("the handler has not paused the process: %v", err)
	}
	if len(w.stuck) > 0 {
		t.Error("the pause has ended the worker")
	}
}
