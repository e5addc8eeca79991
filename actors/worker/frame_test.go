package worker

import (
	"bytes"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

func TestOneMessageDoesNotSpoilAFrame(t *testing.T) {
	const slow, huge = 1, 2
	k := entity.NewKind[*v1.Box]("box")
	entity.Handle(k, func(_ *entity.Context, b *v1.Box, cmd *v1.Add) (*v1.Box, error) {
		switch cmd.GetN() {
		case slow:
			<-time.After(150 * time.Millisecond)
		case huge:
			b.Label = string(make([]byte, workerproto.MaxFrame/2))
		}
		return b, nil
	})
	registry, err := entity.NewRegistry(k)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		n       int64
		results []int // of each task
	}{{0, []int{64, 64, 64}}, {slow, []int{2, 2, 0}}, {huge, []int{1, 0, 0}}} {
		synctest.Test(t, func(t *testing.T) {
			in := &workerproto.Frame{MaySkip: true}
			data, _ := proto.Marshal(&v1.Add{N: test.n})
			step := workerproto.Step{Handler: workerproto.Command, Message: in.AddMessage("writ.conformance.v1.Add", data)}
			in.Tasks = slices.Repeat([]workerproto.Task{{Kind: "box", Steps: slices.Repeat([]workerproto.Step{step}, 64)}}, 3)
			encoded, err := (&worker{registry: registry, cfg: Config{Logger: slog.New(slog.DiscardHandler)}}).runFrame(in)
			if err != nil {
				t.Fatal(err)
			}
			out, err := workerproto.Read(bytes.NewReader(encoded), func() int { return workerproto.MaxFrame })
			if err != nil {
				t.Fatal(err)
			}
			var got []int
			for _, results := range out.Results {
				got = append(got, len(results))
			}
			if !slices.Equal(got, test.results) || (out.Results[0][0].Error != nil) != (test.n == huge) ||
				(out.Results[0][0].TooLarge[workerproto.LimitState] > workerproto.MaxFrame/2) != (test.n == huge) {
				t.Errorf("message %d: %v results, want %v; the first is %+v", test.n, got, test.results, out.Results[0][0])
			}
		})
	}
}

func TestTheManifestDoesNotDependOnTheOrderOfKinds(t *testing.T) {
	a, b := entity.NewKind[*v1.Box]("a"), entity.NewKind[*v1.Box]("b")
	for _, k := range []*entity.Kind[*v1.Box]{a, b} {
		entity.Handle(k, func(_ *entity.Context, b *v1.Box, _ *v1.Add) (*v1.Box, error) { return b, nil })
	}
	one, err := App{Name: "app", Kinds: []entity.Definer{a, b}, EmitsTo: []string{"x", "y"}}.Manifest()
	other, _ := App{Name: "app", Kinds: []entity.Definer{b, a}, EmitsTo: []string{"y", "x"}}.Manifest()
	if err != nil || !bytes.Equal(one, other) {
		t.Errorf("error %v, manifests\n%s\n%s", err, one, other)
	}
}

func TestAHandlerThatHangsEndsTheWorker(t *testing.T) {
	for functions, limit := range []time.Duration{workerproto.AnswerTimeout, workerproto.AnswerTimeout + callGrace} {
		synctest.Test(t, func(t *testing.T) {
			w := &worker{stuck: make(chan struct{}, 1)}
			w.running.Store(int64(functions))
			began := time.Now()
			time.AfterFunc(superviseInterval, func() { w.watch(new(atomic.Int64), nil) })
			<-w.stuck
			if took := time.Since(began); took != limit {
				t.Errorf("with %d functions, the worker ended after %v, want %v", functions, took, limit)
			}
		})
	}
}
