package sources_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	"writ/test/servers"
)

// failovers is a cluster that reads an outbox of a replicated PostgreSQL. Each row deposits an amount of its own.
// Sinks write the resulting events to that database, and to a witness that never fails.
type failovers struct {
	*rig
	dice    *rand.Rand
	primary *servers.RestartableDatabase
	witness *servers.Database
	amount  atomic.Int64 // of the latest row
}

// WRIT_SEED repeats the choices of a run, but not its timing.
func TestPostgresFailovers(t *testing.T) {
	if testing.Short() {
		t.Skip("starts PostgreSQL")
	}
	t.Parallel()
	seed, err := strconv.ParseUint(os.Getenv("WRIT_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("WRIT_SEED=%d", seed)
	f := &failovers{rig: newRig(t, 1), dice: rand.New(rand.NewPCG(seed, 0)), primary: servers.RestartablePostgres(t), witness: servers.Postgres(t)}
	f.primary.Query(t, manualBlocks(t, "sql")[0]+"; create table other (n int)")
	for name, db := range map[string]*servers.Database{"primary": f.primary.Database, "witness": f.witness} {
		db.Query(t, "create table postings (amount bigint)")
		f.setSecret(name, db.URL)
		f.change(&nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{name: `{"subscribe": {"account": ["writ.account.v1.Posted"]},
			"postgres": {"url": "secret:` + name + `", "statement": "insert into postings values ((@body->>'amount_minor')::bigint)"}}`}})
	}
	f.define("in", `{"postgres": {"url": "secret:primary", "table": "outbox"}, "routes": {"*": {"kind": "account", "command": "Deposit"}}}`)
	f.round(true)
	f.round(false)
	if os.Getenv("WRIT_LONG") != "" {
		for range 12 {
			f.round(f.dice.IntN(3) == 0)
		}
	}
}

// round cuts the standby off under load, crashes the primary, promotes the standby, and compares the databases.
func (f *failovers) round(synchronous bool) {
	t, before := f.t, f.amount.Load()
	standby := f.primary.Standby(t, synchronous)
	stopWriters := f.startWriters()
	defer stopWriters()
	f.awaitEffectAbove(before)
	if synchronous {
		f.cutSynchronous(standby.Database)
	} else {
		f.cutAsynchronous(standby.Database)
	}
	f.primary.Crash()
	stopWriters()

	f.primary = standby
	standby.Query(t, "select pg_promote()")
	first := standby.Query(t, "select coalesce(max(id), 0) + 1 from outbox")[0]
	if f.dice.IntN(2) == 0 { // the source arrives before any transaction id is reused
		f.setSecret("primary", standby.URL)
		f.awaitFailover()
	}
	stopNewWriters := f.startWriters()
	defer stopNewWriters()
	f.linger()
	f.setSecret("primary", standby.URL)
	stopped := f.awaitFailover()
	if stopped {
		f.followManual(first)
	}
	stopNewWriters()
	t.Logf("synchronous: %t, stopped: %t, rows so far: %d", synchronous, stopped, f.amount.Load())
	if synchronous && stopped {
		t.Error("a synchronous failover has stopped the source")
	}
	f.drain()
	f.expectOnce("the cluster", f.witness, 0)
	if synchronous {
		f.expectOnce("the new primary", standby.Database, before)
	}
}

// cutSynchronous ends the sink's waits for the standby, as its timeout would.
func (f *failovers) cutSynchronous(standby *servers.Database) {
	f.addBacklog()
	standby.Disconnect(f.t)
	for range 3 {
		f.linger()
		f.primary.Query(f.t, "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep' and application_name = 'writ'")
	}
	f.linger()
}

// cutAsynchronous lets the source read into, or beyond, a backlog whose end the standby lacks.
func (f *failovers) cutAsynchronous(standby *servers.Database) {
	f.change(&nodev1.ChangeDefinitionsRequest{Pause: []string{"in"}})
	f.linger()
	goal := f.amount.Load()
	f.addBacklog()
	standby.Disconnect(f.t)
	f.linger()
	if f.dice.IntN(3) == 0 {
		goal = f.amount.Load()
	}
	f.change(&nodev1.ChangeDefinitionsRequest{Resume: []string{"in"}})
	f.awaitEffectAbove(goal)
}

func (f *failovers) addBacklog() {
	f.must(f.insert(f.t.Context(), f.connectTo(f.primary.Database), 600+f.dice.IntN(900)))
	f.linger()
}

func (f *failovers) awaitEffectAbove(amount int64) {
	f.witness.Await(f.t, fmt.Sprintf("select from postings where amount > %d limit 1", amount))
}

// linger lets the workload run for a random time.
func (f *failovers) linger() {
	syncutil.Sleep(f.t.Context(), time.Duration(f.dice.IntN(300))*time.Millisecond)
}

func (f *failovers) connectTo(db *servers.Database) *pgx.Conn {
	conn, err := pgx.Connect(f.t.Context(), db.URL)
	f.must(err)
	f.t.Cleanup(func() { _ = conn.Close(f.t.Context()) })
	return conn
}

func (f *failovers) insert(ctx context.Context, conn *pgx.Conn, rows int) error {
	last := f.amount.Add(int64(rows))
	_, err := conn.Exec(ctx, `insert into outbox (aggregateid, type, payload)
		select n % 8, 'paid', jsonb_build_object('amount_minor', n, 'currency', 'EUR') from generate_series($1::int8, $2::int8) n`, last-int64(rows)+1, last)
	return err
}

// startWriters runs transactions whose ids, txids and commits have different orders, until the primary crashes or
// stop is called.
func (f *failovers) startWriters() (stop func()) {
	var writers sync.WaitGroup
	var stopping atomic.Bool
	for range 4 {
		conn, dice := f.connectTo(f.primary.Database), rand.New(rand.NewPCG(f.dice.Uint64(), 0))
		writers.Go(func() {
			for !stopping.Load() {
				if f.transact(conn, dice) != nil {
					return
				}
			}
		})
	}
	return func() {
		stopping.Store(true)
		writers.Wait()
	}
}

func (f *failovers) transact(conn *pgx.Conn, dice *rand.Rand) error {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	if _, err := conn.Exec(ctx, "begin; insert into other values (0)"); err != nil {
		return err
	}
	for range 1 + dice.IntN(3) {
		if err := f.insert(ctx, conn, dice.IntN(3)); err != nil {
			return err
		}
		syncutil.Sleep(ctx, time.Duration(dice.IntN(80))*time.Millisecond)
	}
	end := "commit"
	if dice.IntN(8) == 0 {
		end = "rollback"
	}
	_, err := conn.Exec(ctx, end)
	return err
}

// awaitFailover waits until the source has met the new primary.
func (f *failovers) awaitFailover() (stopped bool) {
	f.await(func(ctx context.Context) error {
		res, err := f.sources.Status(ctx, &sourcev1.StatusRequest{Name: "in"})
		stopped = res.GetStopped()
		if err == nil && !stopped && res.GetIntake().GetList().GetOpen() == 0 {
			return fmt.Errorf("the source has not noticed the failover: %v", res)
		}
		return err
	})
	return stopped
}

// followManual ends a stop. The id "first" is that of the first row of the new primary.
func (f *failovers) followManual(first string) {
	_, err := f.sources.Seek(f.t.Context(), &sourcev1.SeekRequest{Name: "in", To: "current", Confirmed: true})
	if err != nil {
		_, err = f.sources.Seek(f.t.Context(), &sourcev1.SeekRequest{Name: "in", To: first, Confirmed: true})
	}
	f.must(err)
}

// drain waits until the source and the sinks have done all their work, and forgets the problems.
func (f *failovers) drain() {
	f.must(f.insert(f.t.Context(), f.connectTo(f.primary.Database), 1))
	f.witness.Await(f.t, fmt.Sprintf("select from postings where amount = %d", f.amount.Load()))
	f.Quiesce()
	_, err := f.sources.Forget(f.t.Context(), &sourcev1.ForgetRequest{Name: "in", All: true})
	f.must(err)
}

// expectOnce checks that db has one posting for each surviving row with an amount above the given one.
func (f *failovers) expectOnce(who string, db *servers.Database, above int64) {
	postings := map[string]int{}
	for _, amount := range db.Query(f.t, "select amount from postings") {
		postings[amount]++
	}
	rows := f.primary.Query(f.t, fmt.Sprintf("select payload->>'amount_minor' from outbox where (payload->>'amount_minor')::int8 > %d", above))
	rowsByEffects := map[int]int{}
	for _, amount := range rows {
		rowsByEffects[postings[amount]]++
	}
	if rowsByEffects[1] != len(rows) {
		f.t.Errorf("the surviving rows by their number of effects in %s: %v", who, rowsByEffects)
	}
}
