package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
)

type item = *wrapperspb.StringValue

const (
	shelves = 100
	// readersWindow is out of step with the flushes, which would else favour one side.
	readersWindow = 1370 * time.Millisecond
)

// What a list of all entities, an index query for a hundredth of them with their states, and
// the stream of the kind cost 64 clients. Each reader begins again when it is through. Windows
// with and without them take turns. CHAOS_ENTITIES sets the size.
func TestProcessReadersBesideClients(t *testing.T) {
	alone(t)
	onlyLong(t)
	s := &shelved{size: 1_000_000}
	if text := os.Getenv("CHAOS_ENTITIES"); text != "" {
		var err error
		s.size, err = strconv.Atoi(text)
		must(t, err)
	}
	s.rig = start(t, ProcessConfig{Binary: buildAlarm(t, "")})
	ctx, began := within(t, 20*time.Minute), time.Now()
	var made atomic.Int64
	s.put(ctx, 512, func() int { return int(made.Add(1)) - 1 })
	t.Logf("%d entities made in %v", s.size, time.Since(began).Round(time.Second))
	reader, err := client.New(client.Config{Addresses: endpoints(s.cluster, s.cluster.Nodes()...)})
	must(t, err)
	defer func() { _ = reader.Close() }()

	var load sync.WaitGroup
	defer load.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	load.Go(func() { s.put(ctx, 64, func() int { return rand.N(min(s.size, 10_000)) }) })
	pause(ctx, 4*readersWindow)
	var sides [2]struct {
		commands, seconds, processor float64
		memory                       int
	}
	for i := 0; (i < min(64, s.size/2000) || i%4 != 0 || s.lists == 0) && !t.Failed(); i++ {
		must(t, ctx.Err())
		with := (i + 1) / 2 % 2 // without, with, with, without: a drift counts on both sides
		window, end := context.WithCancel(ctx)
		before, used, began := s.commands.Load(), s.processor(), time.Now()
		var readers sync.WaitGroup
		for _, read := range []func(context.Context, *client.Client) error{s.list, s.query, s.watch}[:3*with] {
			readers.Go(func() {
				if err := read(window, reader); window.Err() == nil {
					t.Error(err)
				}
			})
		}
		pause(ctx, readersWindow)
		side := &sides[with]
		side.commands += float64(s.commands.Load() - before)
		side.seconds += time.Since(began).Seconds()
		side.processor += s.processor() - used
		side.memory = max(side.memory, s.memory())
		end()
		readers.Wait()
	}
	without, with := sides[0].commands/sides[0].seconds, sides[1].commands/sides[1].seconds
	t.Logf("commands a second: %.0f without readers, %.0f with them: ratio %.3f", without, with, with/without)
	t.Logf("CPU time of nodes and clients for a command: %.1f µs without, %.1f µs with", sides[0].processor/sides[0].commands, sides[1].processor/sides[1].commands)
	t.Logf("most memory of a node, mapped files aside: %d MiB without, %d MiB with", sides[0].memory, sides[1].memory)
	t.Logf("in %.0f s: %d whole lists and %d entities more, %d whole index queries, %d changes for %.0f commands",
		sides[1].seconds, s.lists, s.listed, s.queries, s.changes, sides[1].commands)
	if with < 0.9*without || s.queries == 0 || s.changes == 0 {
		t.Error("the readers cost more than a tenth, or did not get on")
	}
}

// shelved are items, and how far their readers are.
type shelved struct {
	*rig
	size     int
	commands atomic.Int64

	listToken, queryToken         string
	listed, lists, found, queries int
	changes                       int
}

// put has clients put items on their shelves, until the next one is beyond the size.
func (s *shelved) put(ctx context.Context, clients int, next func() int) {
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for n := next(); n < s.size && ctx.Err() == nil; n = next() {
				key := strconv.FormatInt(s.commands.Add(1), 36)
				if _, err := s.client.Submit(ctx, "item", strconv.Itoa(n), key, wrapperspb.String(strconv.Itoa(n%shelves)), client.SubmitOptions{}); err != nil && ctx.Err() == nil {
					s.t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func (s *shelved) list(ctx context.Context, cl *client.Client) error {
	for {
		if err := s.through(ctx, cl, client.ListOptions{PageSize: 5000}, &s.listToken, &s.listed, 1); err != nil {
			return err
		}
		s.lists++
	}
}

func (s *shelved) query(ctx context.Context, cl *client.Client) error {
	for {
		if err := s.through(ctx, cl, client.ListOptions{Index: "shelf", Value: "0", States: true}, &s.queryToken, &s.found, shelves); err != nil {
			return err
		}
		s.queries++
	}
}

// through reads a list to its end. It must have every nth item, in order.
func (s *shelved) through(ctx context.Context, cl *client.Client, opts client.ListOptions, token *string, next *int, nth int) error {
	for more := true; more; more = *token != "" {
		opts.PageToken = *token
		page, err := client.ListPage[item](ctx, cl, "item", opts)
		if err != nil {
			return err
		}
		for _, e := range page.Entities {
			if n, _ := strconv.Atoi(e.ID); n != *next {
				return fmt.Errorf("item %s stands where %d should be", e.ID, *next)
			}
			*next += nth
		}
		*token = page.Next
	}
	if *next < s.size {
		return fmt.Errorf("the list has ended before item %d", *next)
	}
	*next = 0
	return nil
}

func (s *shelved) watch(ctx context.Context, cl *client.Client) (err error) {
	var batch client.Changes[item]
	for batch, err = range client.Watch[item](ctx, cl, "item") {
		s.changes += len(batch.Entities)
	}
	return err
}

// processor is the time that the nodes and this process have used, microseconds.
func (s *shelved) processor() (used float64) {
	pids := []int{os.Getpid()}
	for _, node := range s.process.nodes {
		pids = append(pids, node.cmd.Process.Pid)
	}
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		must(s.t, err)
		for _, field := range strings.Fields(string(stat))[13:15] {
			ticks, _ := strconv.ParseFloat(field, 64)
			used += ticks * 1e4
		}
	}
	return used
}

// memory is that of the largest node now, MiB.
func (s *shelved) memory() (most int) {
	for _, node := range s.process.nodes {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", node.cmd.Process.Pid))
		must(s.t, err)
		_, rest, _ := strings.Cut(string(status), "RssAnon:")
		var kib int
		_, err = fmt.Sscan(rest, &kib)
		must(s.t, err)
		most = max(most, kib>>10)
	}
	return most
}

// A stream whose node is killed, and then every other one in turn, ends with the latest states.
func TestProcessStreamOutlivesKills(t *testing.T) {
	beside(t)
	s := &shelved{size: 200, rig: start(t, ProcessConfig{Binary: buildAlarm(t, ""), Args: []string{"--shards", "4"}})}
	ctx, nodes := within(t, 3*time.Minute), s.cluster.Nodes()
	versions, sum, round := map[string]uint64{}, 0, 0
	for batch, err := range client.Watch[item](ctx, s.client, "item") {
		must(t, err)
		for _, e := range batch.Entities {
			if e.Version < versions[e.ID] {
				t.Fatalf("%+v after version %d", e, versions[e.ID])
			}
			sum += int(e.Version - versions[e.ID])
			versions[e.ID] = e.Version
		}
		if sum < round*s.size {
			continue
		}
		if round == len(nodes) {
			break
		}
		var made atomic.Int64
		s.put(ctx, 8, func() int {
			n := int(made.Add(1)) - 1
			if n == s.size/2 {
				if err := s.cluster.Kill(nodes[round]); err != nil {
					t.Error(err)
				}
			}
			return n
		})
		s.up(nodes[round])
		round++
	}
	must(t, s.through(ctx, s.client, client.ListOptions{Index: "shelf", Value: "0"}, &s.queryToken, &s.found, shelves))
	s.audit()
}
