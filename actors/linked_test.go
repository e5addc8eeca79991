package actors_test

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/typepb"

	"writ/actors/entity"
)

// A retry may meet another program than the first attempt did, with other types for what
// a command holds in an Any. The test is not parallel: a process has one set of types.
func TestRetryInAProgramWithOtherTypes(t *testing.T) {
	link := func(types []proto.Message) {
		protoregistry.GlobalTypes = new(protoregistry.Types)
		for _, m := range types {
			noError(t, protoregistry.GlobalTypes.RegisterMessage(m.ProtoReflect().Type()))
		}
	}
	call := func(key string, n int64) submitted {
		one, _ := anypb.New(&num{Value: n})
		other, _ := anypb.New(&text{Value: "x"})
		return submitted{ref: ref("box", "a"), key: key, command: &typepb.Type{Options: []*typepb.Option{{Value: one}, {Value: other}}}}
	}
	none, some, all := []proto.Message{}, []proto.Message{&text{}}, []proto.Message{&num{}, &text{}}
	for name, x := range map[string]struct {
		first, retry []proto.Message
	}{
		"all types are new":  {none, all},
		"one type is new":    {some, all},
		"one type is gone":   {all, some},
		"all types are gone": {all, none},
	} {
		t.Run(name, func(t *testing.T) {
			linked := protoregistry.GlobalTypes
			t.Cleanup(func() { protoregistry.GlobalTypes = linked })
			box := entity.NewKind[*num]("box")
			entity.Handle(box, func(_ *entity.Context, s *num, _ *typepb.Type) (*num, error) { return s, nil })
			w := newWorld(t, worldConfig{kinds: []entity.Definer{box}})
			link(x.first)
			if _, err := w.submit(call(name, 1)); err != nil {
				t.Fatal(err)
			}
			link(x.retry)
			if answer, err := w.submit(call(name, 1)); !answer.GetReplayed() {
				t.Errorf("the retry: %v, %v", answer, err)
			}
			_, err := w.submit(call(name, 2))
			wantReason(t, err, entity.KeyReused)
		})
	}
}
