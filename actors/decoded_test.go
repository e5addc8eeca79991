package actors_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/apipb"
	"google.golang.org/protobuf/types/known/structpb"

	"writ/actors"
	"writ/actors/apps/journal"
	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	sourcev1 "writ/proto/writ/source/v1"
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
		"events":              func(w *world, i int) { w.must(at(i), "k", &text{Value: "emit"}) },
		"timers":              func(w *world, i int) { w.must(at(i), "k", &text{Value: "timer"}) },
		"commands of sources": func(w *world, i int) { w.must(at(i), "k", &text{Value: "carry"}) },
		"replies of sinks":    func(w *world, i int) { w.must(at(i), "k", &text{Value: "answer"}) },
		"table entries":       func(w *world, i int) { w.must(at(i), "k", &text{Value: "put"}) },
		"journal entries":     func(w *world, i int) { w.must(at(i), "k", &text{Value: "append"}) },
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
				take := func(c *entity.Context, s, event *apipb.Api) error {
					_, err := block(c, s, event)
					return err
				}
				entity.On(k, take)
				entity.On(k, func(c *entity.Context, s *apipb.Api, _ *sourcev1.Command) error { return take(c, s, nil) })
				entity.On(k, func(c *entity.Context, s *apipb.Api, _ *sinkv1.Answer) error { return take(c, s, nil) })
				const table entity.Table[*apipb.Api] = "lists"
				log, digest := entity.NewJournal[*apipb.Api](entity.Name[*apipb.Api]("list"), "log"), entity.NewKind[*apipb.Api]("digest")
				log.Keep(k)
				entity.Project(digest, 1, entity.Fold(log, func(e entity.JournalEntry[*apipb.Api]) string { return e.ID }, take))
				entity.Handle(k, func(c *entity.Context, s *apipb.Api, cmd *text) (*flag, error) {
					switch cmd.GetValue() {
					case "emit":
						c.Emit(entity.To("list", "to "+c.ID()), longList())
					case "timer":
						c.SetTimer("t", entity.Timer{After: time.Second, Command: longList()})
					case "carry":
						c.Emit(entity.To("list", "to "+c.ID()), &sourcev1.Command{Command: pack(t, longList())})
					case "answer":
						c.Emit(entity.To("list", "to "+c.ID()), &sinkv1.Answer{Body: []byte("[" + strings.Repeat("0,", 2000) + "0]")})
					case "put":
						table.Put(c, "a", longList())
						c.SetTimer("t", entity.Timer{After: time.Second, Command: &text{Value: "get"}})
					case "get":
						entry, _ := table.Get(c, "a")
						return block(c, s, entry)
					case "append":
						log.Append(c, longList())
					case "fill":
						s.Methods = longList().GetMethods()
					}
					return &flag{}, nil
				})
				w := newWorld(t, worldConfig{kinds: []entity.Definer{k, digest}, change: func(c *actors.Config) {
					c.WorkBytes, c.Patience = func() int64 { return workBudget }, time.Hour
					c.Journals = journal.New(c.Registry)
					c.Journals.Learn("t", map[string]uint32{"digest": 1})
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

// unloadedSink is a store that lets the entities of the sink "out" wait to be loaded.
type unloadedSink struct {
	actors.Store
	proceed chan struct{}
}

func (s unloadedSink) EntityWithin(ref entity.Ref, limit int64) (*recordv1.EntityRecord, int64, error) {
	if ref.Kind == "out" {
		<-s.proceed
	}
	return s.Store.EntityWithin(ref, limit)
}

func TestDeliveryToSinkReservesItsJSON(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		k, proceed := entity.NewKind[*num]("list"), make(chan struct{})
		defer close(proceed)
		entity.Handle(k, func(c *entity.Context, _ *num, cmd *apipb.Api) (*flag, error) {
			c.Emit(entity.To("out", "1"), cmd)
			return &flag{}, nil
		})
		w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, wrap: func(s actors.Store) actors.Store { return unloadedSink{s, proceed} }})
		w.must(ref("list", "a"), "k", longList())
		pause(time.Second)
		text, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(longList())
		noError(t, err)
		if held := w.rt.ReservedBytes(); held < int64(len(text)) {
			t.Errorf("%d bytes are reserved for %d bytes of JSON", held, len(text))
		}
	})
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
