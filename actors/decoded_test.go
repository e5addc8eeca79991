package actors_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/apipb"
	"google.golang.org/protobuf/types/known/structpb"

	"writ/actors"
	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// longList has 10 kB when it is encoded, and takes more than a pool of workBudget when it is decoded.
func longList() *apipb.Api { return &apipb.Api{Methods: slices.Repeat([]*apipb.Method{{}}, 5000)} }

// Work on messages that are small only while they are encoded waits for memory, and is then done once.
func TestDecodedMessagesWaitForMemory(t *testing.T) {
	const count = 20
	at := func(i int) entity.Ref { return ref("list", fmt.Sprint(i)) }
	for name, start := range map[string]func(w *world, i int){
		"commands": func(w *world, i int) { w.later(submitted{ref: at(i), key: "k", command: longList()}) },
		"queries": func(w *world, i int) {
			go w.readWith(at(i), func(r *writv1.ReadRequest) { r.Query = pack(t, longList()) }) //nolint:errcheck // its handler counts
		},
		"events": func(w *world, i int) { w.must(at(i), "k", &text{Value: "emit"}) },
		"timers": func(w *world, i int) { w.must(at(i), "k", &text{Value: "timer"}) },
		"states": func(w *world, i int) {
			w.must(at(i), "k", &text{Value: "fill"})
			time.AfterFunc(time.Second, func() { w.later(submitted{ref: at(i), key: "k", command: &apipb.Api{}}) })
		},
		"reads": func(w *world, _ int) {
			w.must(at(0), "k", &text{Value: "fill"})
			time.AfterFunc(time.Second, func() {
				_, _ = w.readWith(at(0), func(r *writv1.ReadRequest) { r.Query = pack(t, &apipb.Api{}) }) // its handler counts
			})
		},
		"stale reads": func(w *world, _ int) {
			w.must(at(0), "k", &text{Value: "fill"})
			time.AfterFunc(time.Second, func() {
				_, _ = w.readWith(at(0), func(r *writv1.ReadRequest) { r.Query, r.Consistency = pack(t, &apipb.Api{}), writv1.Consistency_STALE }) // as above
			})
		},
		"reads of a later version": func(w *world, _ int) {
			time.AfterFunc(time.Second, func() { w.later(submitted{ref: at(0), key: "k", command: &text{Value: "fill"}}) })
			go w.readWith(at(0), func(r *writv1.ReadRequest) { r.Query, r.MinVersion = pack(t, &apipb.Api{}), 1 }) //nolint:errcheck // its handler counts
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
				var begun atomic.Int64
				k, proceed := entity.NewKind[*apipb.Api]("list"), make(chan struct{})
				block := func(*entity.Context, *apipb.Api, *apipb.Api) (*flag, error) {
					begun.Add(1)
					<-proceed
					return &flag{}, nil
				}
				entity.Handle(k, block)
				entity.Read(k, func(s, q *apipb.Api) (*flag, error) { return block(nil, s, q) })
				entity.On(k, func(c *entity.Context, s, event *apipb.Api) error {
					_, err := block(c, s, event)
					return err
				})
				entity.Handle(k, func(c *entity.Context, s *apipb.Api, cmd *text) (*flag, error) {
					switch cmd.GetValue() {
					case "emit":
						c.Emit(entity.To("list", "to "+c.ID()), longList())
					case "timer":
						c.SetTimer("t", entity.Timer{After: time.Second, Command: longList()})
					case "fill":
						s.Methods = longList().GetMethods()
					}
					return &flag{}, nil
				})
				w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) {
					c.WorkBytes, c.Patience = func() int64 { return workBudget }, time.Hour
				}})
				for i := range count {
					start(w, i)
				}
				pause(4 * time.Second)
				if n := begun.Load(); n == 0 || n > 3 {
					t.Errorf("%d of %d handlers run at once", n, count)
				}
				close(proceed)
				pause(time.Minute)
				if n, held := begun.Load(), w.rt.ReservedBytes(); n != count || held != 0 {
					t.Errorf("%d of %d handlers have run, and %d bytes stay reserved", n, count, held)
				}
			})
		})
	}
}

func TestOnlyNewRequestsAreTooLargeToDecode(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*structpb.Value]("value")
	long := structpb.NewListValue(&structpb.ListValue{Values: slices.Repeat([]*structpb.Value{structpb.NewNullValue()}, 5000)})
	fill := func(_ *entity.Context, s, _ *structpb.Value) (*flag, error) {
		s.Kind = long.GetKind()
		return &flag{}, nil
	}
	entity.Handle(k, fill)
	entity.Read(k, func(s, q *structpb.Value) (*flag, error) { return fill(nil, s, q) })
	w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) {
		c.Limits = actors.DefaultLimits()
		c.Limits.DecodedCommand = 100_000
	}})
	at, short := ref("value", "a"), structpb.NewStringValue("a")
	// padded sends a command after a long list, which its own field then replaces.
	padded := func(key string, command *structpb.Value) (*writv1.SubmitResponse, error) {
		return w.submit(submitted{ref: at, key: key, command: command, change: func(r *writv1.SubmitRequest) {
			r.Command.Value = append(pack(t, long).GetValue(), r.GetCommand().GetValue()...)
		}})
	}
	_, err := padded("k", short)
	wantReason(t, err, entity.TooLarge)
	_, err = w.readWith(at, func(r *writv1.ReadRequest) { r.Query = pack(t, long) })
	wantReason(t, err, entity.TooLarge)

	w.must(at, "k", short)
	if res, err := padded("k", short); err != nil || !res.GetReplayed() || res.GetNotCompared() {
		t.Errorf("the retry: %v, %v", res, err)
	}
	_, err = padded("k", structpb.NewStringValue("b"))
	wantReason(t, err, entity.KeyReused)
	if res, err := padded("k", long); err != nil || !res.GetNotCompared() { // only a full decoder merges two lists
		t.Errorf("a retry that cannot be compared: %v, %v", res, err)
	}

	w.must(at, "other", short) // the stored state is above the limit
	if res, err := w.readWith(at, nil); err != nil || len(res.GetState().GetValue()) != len(pack(t, long).GetValue()) {
		t.Errorf("the state has %d bytes: %v", len(res.GetState().GetValue()), err)
	}
}
