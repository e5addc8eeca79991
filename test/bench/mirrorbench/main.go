//go:build linux

// Command mirrorbench measures "writ mirror" with one node and a PostgreSQL server, which it starts as processes of
// their own. It fills the node, measures its capacity without a mirror, lets a mirror copy everything, and then
// measures the mirror's lag at half of that capacity.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/syncutil"
	"writ/cmd/node/cli"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	// childVariable makes this binary run a subcommand.
	childVariable = "MIRRORBENCH_CHILD"
	self          = "/proc/self/exe"
	callers       = 256
	// sampleEvery is the number of commands of which one is looked up in PostgreSQL, every pollEvery.
	sampleEvery = 50
	pollEvery   = 20 * time.Millisecond
)

type options struct {
	entities, tenants int
	fill, duration    time.Duration
}

func main() {
	if os.Getenv(childVariable) != "" {
		k := entity.NewKind[*v1.Order]("order")
		entity.Handle(k, func(_ *entity.Context, s, cmd *v1.Order) (*v1.Touch, error) {
			s.AmountMinor += cmd.GetAmountMinor()
			s.Currency, s.To, s.Items = cmd.GetCurrency(), cmd.GetTo(), cmd.GetItems()
			return &v1.Touch{}, nil
		})
		cli.Main(k)
	}
	var o options
	flag.IntVar(&o.entities, "entities", 1_000_000, "entities, in all tenants together")
	flag.IntVar(&o.tenants, "tenants", 100, "tenants")
	flag.DurationVar(&o.fill, "fill", 130*time.Second, "time after which it goes on with fewer entities")
	flag.DurationVar(&o.duration, "duration", 20*time.Second, "time for which the lag is measured")
	flag.Parse()
	b := &bench{options: o}
	defer b.close()
	b.start()
	b.run(context.Background())
}

// sample is a command that has been acknowledged.
type sample struct {
	tenant, id string
	version    uint64
	at         time.Time
}

func (b *bench) send(ctx context.Context, n int) sample {
	s := sample{tenant: fmt.Sprint("tenant-", n%b.tenants), id: fmt.Sprint("order-", n)}
	out, err := b.client.Submit(client.WithTenant(ctx, s.tenant), "order", s.id, client.NewKey(), &v1.Order{
		AmountMinor: 1, Currency: "EUR", To: &v1.Address{Street: "1 Long Street, Springfield"}, Items: map[string]int64{"tea": 2},
	}, client.SubmitOptions{})
	b.must(err)
	b.sent.Add(1)
	s.version, s.at = out.Version, time.Now()
	return s
}

// drive calls step concurrently with the numbers from 0, until it returns false or the time is over.
func drive(limit time.Duration, step func(n int) bool) (steps int, perSecond float64) {
	var next, done atomic.Int64
	var running sync.WaitGroup
	began := time.Now()
	for range callers {
		running.Go(func() {
			for time.Since(began) < limit && step(int(next.Add(1)-1)) {
				done.Add(1)
			}
		})
	}
	running.Wait()
	return int(done.Load()), float64(done.Load()) / time.Since(began).Seconds()
}

func (b *bench) run(ctx context.Context) {
	entities, rate := drive(b.fill, func(n int) bool { return n < b.entities && b.send(ctx, n).version > 0 })
	log.Printf("filled: %d of %d entities in %d tenants, at %.0f/s", entities, b.entities, b.tenants, rate)
	_, capacity := drive(b.duration/2, func(int) bool { return b.send(ctx, rand.IntN(entities)).version > 0 })
	log.Printf("capacity without a mirror: %.0f commands/s", capacity)

	conn, err := pgx.Connect(ctx, b.db.URL)
	b.must(err)
	began := time.Now()
	node := b.cluster.Nodes[0]
	mirror, err := b.cluster.StartClient("mirror", node.Env, self, "mirror", "--addr", node.GRPC, "--url", b.db.URL)
	b.must(err)
	b.await("the copy", func() bool {
		var done bool
		return conn.QueryRow(ctx, "SELECT NOT copying FROM mirror._status").Scan(&done) == nil && done
	})
	log.Printf("copy: %.1f s, with %.1f s of the mirror's CPU; its peak memory: %s", time.Since(began).Seconds(), cpu(mirror).Seconds(), peakMemory(mirror))

	samples := make(chan sample, callers)
	mirrorBefore, nodeBefore := cpu(mirror), cpu(node.Process)
	go func() {
		defer close(samples)
		began := time.Now()
		_, rate = drive(b.duration, func(n int) bool {
			syncutil.Sleep(ctx, time.Until(began.Add(time.Duration(float64(n)/(capacity/2)*float64(time.Second)))))
			if s := b.send(ctx, rand.IntN(entities)); n%sampleEvery == 0 {
				samples <- s
			}
			return true
		})
	}()
	lags := b.lags(ctx, conn, samples)
	log.Printf("following %.0f commands/s (%.2f of the capacity): lag p50 %v, p99 %v, max %v, from %d samples", rate, rate/capacity,
		lags[len(lags)/2], lags[len(lags)*99/100], lags[len(lags)-1], len(lags))
	log.Printf("the mirror used %.2f of the node's CPU time; its peak memory: %s", (cpu(mirror)-mirrorBefore).Seconds()/(cpu(node.Process)-nodeBefore).Seconds(), peakMemory(mirror))
	b.await("every command to be in the table", func() bool {
		var rows, sum int64
		b.must(conn.QueryRow(ctx, "SELECT count(*), sum(amount_minor) FROM mirror.order").Scan(&rows, &sum))
		return rows == int64(entities) && sum == b.sent.Load()
	})
	log.Printf("the table has all %d entities and all %d commands", entities, b.sent.Load())
}

// lags returns the sorted times from each sample's acknowledgement until a query has shown its version.
func (b *bench) lags(ctx context.Context, conn *pgx.Conn, samples <-chan sample) (lags []time.Duration) {
	var waiting []sample
	for open := true; open || len(waiting) > 0; syncutil.Sleep(ctx, pollEvery) {
		for more := open; more; {
			select {
			case s, ok := <-samples:
				open, more = ok, ok
				if ok {
					waiting = append(waiting, s)
				}
			default:
				more = false
			}
		}
		var queries pgx.Batch
		var left []sample
		for _, s := range waiting {
			queries.Queue("SELECT version >= $3 FROM mirror.order WHERE tenant = $1 AND id = $2", s.tenant, s.id, s.version).QueryRow(func(row pgx.Row) error {
				var shown bool
				err := row.Scan(&shown)
				if shown {
					lags = append(lags, time.Since(s.at).Round(time.Millisecond))
				} else {
					left = append(left, s)
				}
				return err
			})
		}
		b.must(conn.SendBatch(ctx, &queries).Close())
		waiting = left
		if len(waiting) > 0 && time.Since(waiting[0].at) > patience {
			b.Fatalf("the mirror is more than %v behind", patience)
		}
	}
	slices.Sort(lags)
	return lags
}
