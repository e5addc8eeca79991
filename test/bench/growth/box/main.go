// Command box is the Go side of the benchmark "features" in the directory above. Its argument selects a role:
//
//	worker   the worker of the kind "box"
//	client   executes the steps on its standard input with the Go client
//	world    executes them in an entitytest.World
//
// With other arguments it is the writ binary, with that kind compiled in.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/actors/worker"
	"writ/cmd/node/cli"
	v1 "writ/test/proto/writ/growth/v1"
)

func main() {
	kinds := func() []entity.Definer { return []entity.Definer{kind(true)} }
	echo := worker.Function(vendor, func(_ context.Context, _ worker.SinkCall, item *v1.Item) (*v1.Item, error) { return item, nil })
	switch strings.Join(os.Args[1:], " ") {
	case "worker":
		worker.Main(worker.App{Name: "writ.growth.v1", Kinds: kinds(), Functions: []worker.SinkFunction{echo}})
	case "client":
		cl, err := connect()
		if err != nil {
			log.Fatal(err)
		}
		serve(context.Background(), cl, func() {})
	case "world":
		testing.Main(func(_, _ string) (bool, error) { return true, nil }, []testing.InternalTest{{Name: "World", F: func(t *testing.T) {
			t.Helper()
			entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
				t.Helper()
				w.RunFunctions(echo)
				serve(t.Context(), w.Client(), func() { w.Advance(time.Second) })
			})
		}}}, nil, nil)
	default:
		cli.Main(kind(false), readModel())
	}
}

func connect() (_ *client.Client, err error) {
	cfg := client.Config{Addresses: strings.Split(os.Getenv("WRIT_ADDR"), ","), Token: os.Getenv("WRIT_TOKEN")}
	if ca := os.Getenv("WRIT_CA"); ca != "" {
		if cfg.GetTLS, err = client.TLSFromFiles(ca, "", ""); err != nil {
			return nil, err
		}
	}
	return client.New(cfg)
}

// step is the class Step of cases.py.
type step struct {
	Verb, ID, Op string
	N, Times     int64
}

// serve prints the count of each step on the standard input. The function advance lets time pass in a test kit.
func serve(ctx context.Context, cl *client.Client, advance func()) {
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var s step
		if err := in.Decode(&s); err != nil {
			log.Fatal(err)
		}
		if s.Verb == "settle" {
			advance()
		}
		count, err := s.run(ctx, cl)
		if err != nil {
			log.Fatal(err)
		}
		_, _ = fmt.Fprintln(os.Stdout, count)
	}
}

func (s step) id(i int64) string { return strings.ReplaceAll(s.ID, "#", strconv.FormatInt(i, 10)) }

func (s step) run(ctx context.Context, cl *client.Client) (total int64, _ error) {
	switch s.Verb {
	case "many":
		return s.many(ctx, cl, &v1.Do{Op: s.Op, N: s.N})
	case "sagas":
		return s.many(ctx, cl, &v1.Gather{N: s.N})
	}
	for i := range s.Times {
		count, err := s.once(ctx, cl, s.id(i))
		if err != nil {
			return 0, err
		}
		total += count
	}
	return total, nil
}

func (s step) many(ctx context.Context, cl *client.Client, command proto.Message) (_ int64, err error) {
	var executed atomic.Int64
	stream := cl.Stream(ctx, 256)
	for i := range s.Times {
		err = errors.Join(err, stream.Submit(string(boxes), s.id(i), client.NewKey(), command, client.SubmitOptions{}, func(_ *client.Outcome, err error) {
			if err != nil {
				log.Fatal(err)
			}
			executed.Add(s.N)
		}))
	}
	stream.Close()
	return executed.Load(), err
}

func (s step) once(ctx context.Context, cl *client.Client, id string) (int64, error) {
	switch s.Verb {
	case "call":
		reply, _, err := client.Call(ctx, cl, do, id, client.NewKey(), &v1.Do{Op: s.Op, N: s.N})
		return reply.GetCount(), err
	case "saga":
		reply, _, err := client.Call(ctx, cl, gather, id, client.NewKey(), &v1.Gather{N: s.N})
		return reply.GetCount(), err
	case "ask":
		reply, _, err := client.Ask(ctx, cl, look, id, &v1.Look{N: s.N})
		return reply.GetCount(), err
	case "get":
		box, _, err := client.Get(ctx, cl, boxes, id)
		return int64(len(box.GetItems())), err
	case "settle":
		box, _, err := client.Get(ctx, cl, entity.Name[*v1.Box](cmp.Or(s.Op, string(boxes))), id)
		return box.GetDone(), err
	case "watch":
		return watch(ctx, cl, id)
	case "journal":
		return length(client.ReadJournal(ctx, cl, notes, id))
	case "list":
		return length(client.List(ctx, cl, boxes, client.ListOptions{Prefix: id, States: true}))
	case "index":
		return length(client.List(ctx, cl, boxes, client.ListOptions{Index: "by_label", Value: id}))
	case "count":
		counted, err := client.Count(ctx, cl, boxes, client.ListOptions{Prefix: id})
		return int64(counted.Entities), err
	}
	return 0, fmt.Errorf("no verb %q", s.Verb)
}

// watch counts the existing boxes with a prefix in a change stream.
func watch(ctx context.Context, cl *client.Client, prefix string) (found int64, _ error) {
	for batch, err := range client.Watch(ctx, cl, boxes, client.WatchOptions{Existing: true}) {
		for _, box := range batch.Entities {
			if strings.HasPrefix(box.ID, prefix) {
				found++
			}
		}
		if err != nil || batch.CaughtUp {
			return found, err
		}
	}
	return found, ctx.Err()
}

func length[T any](all iter.Seq2[T, error]) (n int64, _ error) {
	for _, err := range all {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}
