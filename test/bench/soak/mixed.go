package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/syncutil"
	"writ/internal/tools/process"
)

const (
	mixedMemoryMB = 512
	mixedClients  = 16
	mixedKills    = 9
	// Each client owns statesPerClient entities. The first also has a table with up to largeEntries entries of
	// any size, and ten times as many small ones between them.
	statesPerClient = 200
	largeEntries    = 1000
)

type blob = wrapperspb.BytesValue

// mixedValue returns random bytes. Their number is between 10 and a million, with equal odds for each order
// of magnitude.
func mixedValue(random *rand.Rand) *blob {
	value := make([]byte, int(math.Pow(10, 1+5*random.Float64())))
	for i := range value {
		value[i] = byte(random.Uint32())
	}
	return &blob{Value: value}
}

// docKind returns a kind that stores a blob as its state. A count is the seed of a change to its table.
func docKind() entity.Definer {
	const parts entity.Table[*blob] = "parts"
	doc := entity.NewKind[*blob]("doc")
	entity.Handle(doc, func(_ *entity.Context, state, next *blob) (*count, error) {
		state.Value = next.GetValue()
		return &count{}, nil
	})
	entity.Handle(doc, func(c *entity.Context, _ *blob, seed *count) (*count, error) {
		random := rand.New(rand.NewPCG(uint64(seed.GetValue()), 0))
		switch n := random.IntN(100); {
		case n == 0: // small writes between large values make a flush rewrite the most
			for range 10_000 {
				parts.Put(c, fmt.Sprint(random.IntN(largeEntries), ".", random.IntN(10)), &blob{Value: make([]byte, 10)})
			}
		case n < 10:
			parts.Delete(c, fmt.Sprint(random.IntN(largeEntries)))
		default:
			for range 1 + random.IntN(4) {
				parts.Put(c, fmt.Sprint(random.IntN(largeEntries)), mixedValue(random))
			}
		}
		return &count{}, nil
	})
	return doc
}

// mixed checks that a node in a small container survives values of all sizes, and the replays after kills.
// If the kernel kills the node, the row has no result.
func mixed(ctx context.Context, o options) (_ []result, err error) {
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	o.memoryMB = min(o.memoryMB, mixedMemoryMB)
	return withNode(ctx, o, func(n *node) (_ []result, err error) {
		n.env = []string{churnNodeEnv + "=1"}
		if _, err := n.start(ctx); err != nil {
			return nil, err
		}
		cl, err := n.client()
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, cl.Close()) }()
		load := &mixedLoad{client: cl}
		work, workCtx := errgroup.WithContext(ctx)
		for i := range mixedClients {
			work.Go(func() error { return load.send(workCtx, i) })
		}
		var peak float64
		work.Go(func() (err error) {
			defer load.ending.Store(true)
			peak, err = n.killRepeatedly(workCtx, load)
			return err
		})
		if err := work.Wait(); err != nil {
			return nil, err
		}
		if err := n.audit(ctx); err != nil {
			return nil, err
		}
		m, err := n.metrics(ctx)
		return []result{
			{"kills under load that the node has recovered from, without an OOM kill", mixedKills, "≥", mixedKills, false},
			{name: "peak anonymous memory, MB", value: peak / 1e6},
			{name: "commands", value: float64(load.commands.Load())},
			{name: "stored at the end, MB", value: m["writ_shard_file_live_bytes"] / 1e6},
		}, err
	})
}

// killRepeatedly kills and restarts the node at even intervals, and returns its peak anonymous memory.
func (n *node) killRepeatedly(ctx context.Context, load *mixedLoad) (peak float64, _ error) {
	for kills := 0; ; kills++ {
		before, end := load.commands.Load(), time.Now().Add(n.mixed/(mixedKills+1))
		if err := n.await(ctx, 100*time.Millisecond, func() bool {
			kB, _ := process.Stat(n.pid, "status", "RssAnon") // await reports a node that has exited
			peak = max(peak, kB*1024)
			return time.Now().After(end) && load.commands.Load() > before
		}); err != nil {
			return 0, err
		}
		log.Printf("%d kills, %d commands, peak memory %.0f MB, disk %.0f MB", kills, load.commands.Load(), peak/1e6, n.diskBytes()/1e6)
		if err := n.alive(); err != nil || kills == mixedKills {
			return peak, err
		}
		n.stop(ctx, syscall.SIGKILL)
		if _, err := n.start(ctx); err != nil {
			return 0, err
		}
	}
}

// mixedLoad is the state that the clients of the row mixed share.
type mixedLoad struct {
	client   *client.Client
	commands atomic.Int64
	ending   atomic.Bool
}

// send runs one client until the load ends. It checks that each command advances its entity by one version.
func (l *mixedLoad) send(ctx context.Context, number int) error {
	random, versions := rand.New(rand.NewPCG(uint64(number), 0)), map[string]uint64{}
	for !l.ending.Load() {
		id, command := fmt.Sprint(number, "-0"), proto.Message(&count{Value: random.Int64()})
		if random.IntN(2) == 0 {
			id, command = fmt.Sprint(number, "-", random.IntN(statesPerClient)), mixedValue(random)
		}
		out, err := l.submit(ctx, id, command)
		if err != nil {
			return err
		}
		versions[id]++
		if out.Version != versions[id] {
			return fmt.Errorf("entity %s is at version %d after %d commands", id, out.Version, versions[id])
		}
		l.commands.Add(1)
	}
	return nil
}

// submit retries a command across kills and overload, for at most five minutes.
func (l *mixedLoad) submit(ctx context.Context, id string, command proto.Message) (*client.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for key := client.NewKey(); ; {
		out, err := l.client.Submit(ctx, "doc", id, key, command, client.SubmitOptions{})
		if err == nil || !syncutil.Sleep(ctx, 100*time.Millisecond) {
			return out, err
		}
	}
}
