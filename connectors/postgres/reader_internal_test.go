package postgres

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/base/testutil"
	"writ/connectors"
	"writ/test/servers"
)

// outbox is a table with a source that reads it. Each read connects anew, from the stored position.
type outbox struct {
	t         *testing.T
	db        *servers.Database
	table     string
	start     string
	byTxid    bool
	positions map[string]string
	epoch     uint64 // of Writ's latest restore
	stopped   bool   // what a seek is told
	problems  []string
}

func newOutbox(t *testing.T, db *servers.Database) *outbox {
	t.Helper()
	o := &outbox{t: t, db: db, table: fmt.Sprintf(`"%s; box"`, t.Name()[strings.LastIndex(t.Name(), "/")+1:]), start: "earliest", positions: map[string]string{}}
	o.run(create)
	return o
}

const (
	create = `create table TABLE (id bigserial primary key, txid xid8 not null default pg_current_xact_id(), aggregateid int, type text, payload jsonb)`
	insert = `insert into TABLE (payload) values `
)

func (o *outbox) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

func (o *outbox) run(sql string) []string {
	o.t.Helper()
	return o.db.Query(o.t, strings.ReplaceAll(sql, "TABLE", o.table))
}

// session returns a function that runs statements on one connection.
func (o *outbox) session() func(string) {
	conn, err := pgx.Connect(o.t.Context(), o.db.URL)
	o.must(err)
	o.t.Cleanup(func() { _ = conn.Close(o.t.Context()) })
	return func(sql string) {
		if _, err := conn.Exec(o.t.Context(), strings.ReplaceAll(sql, "TABLE", o.table)); err != nil {
			o.t.Error(err)
		}
	}
}

// add inserts n rows, each in a transaction of its own.
func (o *outbox) add(n int, payload string) {
	o.run(strings.Repeat("begin;"+insert+"('"+payload+"'); commit;", n))
}

func (o *outbox) reader() *reader {
	r, err := openReader(fmt.Appendf(nil, `{"url": "secret:db", "table": %q, "start": %q}`, o.table, o.start), func(string) (string, error) { return o.db.URL, nil }, o.byTxid)
	o.must(err)
	return r
}

// read takes one page.
func (o *outbox) read() (payloads []string, err error) {
	c, err := o.reader().open(o.t.Context(), o.positions)
	if err != nil {
		return nil, err
	}
	defer c.close(o.t.Context())
	records, _, err := c.next(connectors.WithRestore(o.t.Context(), o.epoch))
	for _, r := range records {
		o.positions[r.Stream] = r.Position
		if r.Err != nil {
			o.problems = append(o.problems, r.Err.Error())
		} else if r.Name != "" {
			payloads = append(payloads, string(r.Body))
		}
	}
	return payloads, err
}

func (o *outbox) expect(want string) {
	o.t.Helper()
	if got, err := o.read(); err != nil || strings.Join(got, "") != want {
		o.t.Fatalf("read %q, error: %v; want %q", got, err, want)
	}
}

func (o *outbox) expectError(stop bool, want string) {
	o.t.Helper()
	if got, err := o.read(); errors.Is(err, connectors.ErrStopped) != stop || !strings.Contains(fmt.Sprint(err), want) {
		o.t.Fatalf("read %q, error: %v; want %q, stop: %t", got, err, want, stop)
	}
}

// expectProblem reads once, and expects one problem in place of rows.
func (o *outbox) expectProblem(want string) {
	o.t.Helper()
	o.expect("")
	if len(o.problems) != 1 || !strings.Contains(o.problems[0], want) {
		o.t.Fatalf("the problems are %q; want one with %q", o.problems, want)
	}
	o.problems = nil
}

func (o *outbox) seek(to string) {
	o.t.Helper()
	var err error
	o.positions, err = o.reader().Seek(connectors.WithStopped(o.t.Context(), o.stopped), o.positions, to)
	o.must(err)
}

// on is the same source after its URL has come to lead to another server.
func (o *outbox) on(db *servers.Database) *outbox {
	moved := *o
	moved.db, moved.positions = db, map[string]string{outboxStream: o.positions[outboxStream]}
	return &moved
}

func TestOutbox(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	db := servers.Postgres(t)
	// One after the other: a transaction that one leaves open would hold up those that read by txid.
	for name, test := range map[string]func(*outbox){
		"late commits": lateCommits, "row lock": rowLock, "contended row": contendedRow, "start": startAndSeek, "earlier release": earlierRelease,
		"unfit table": unfitTable, "restored dump": restoredDump, "row security": rowSecurity, "pgbouncer": behindPgBouncer,
		"failover": failover, "restored server": restoredServer, "replaced server": replacedServer, "caught up": caughtUp,
		"failover with equal payloads": equalPayloads, "failover with a lost lower id": lostLowerID, "switched server": switchedServer,
		"clean-up and restore": cleanUpAndRestore, "migration": migration, "partitions": partitions, "column grants": columnGrants,
		"long transaction": longTransaction, "held by txid": heldByTxid, "slow count": slowCount,
		"failover with a backlog": failoverWithBacklog, "lookalike rows": lookalikeRows, "reserved id": reservedID, "reused txid in a backlog": reusedInBacklog,
		"seek after lost commits": seekAfterLoss, "seek without a loss": seekWithoutLoss, "seek after the symptom": seekAfterSymptom, "pg_upgrade": upgrade,
		"lookalikes after a restart": lookalikesAfterRestart, "harmless restart": harmlessRestart, "times tell lookalikes apart": timesTellLookalikesApart,
	} {
		t.Run(name, func(t *testing.T) { test(newOutbox(t, db)) })
	}
}

func lateCommits(o *outbox) {
	a, b := o.session(), o.session()
	a("begin;" + insert + "('1')")
	b(insert + "('2')")
	o.expect("2") // an open transaction holds nothing up
	a("commit")
	o.expect("1")

	a("begin;" + insert + "('0'); rollback")
	a("begin; savepoint s;" + insert + "('7')")
	b(insert + strings.Repeat("('5'),", 500) + "(null), ('6')")
	o.expect(strings.Repeat("5", 500))
	a("commit") // with an id below the page that was read
	o.expect("6")
	o.expect("7")

	idle := o.positions[outboxStream]
	b("select pg_current_xact_id()")
	o.expect("")
	if o.positions[outboxStream] != idle {
		o.t.Errorf("an idle table moved the position from %s to %s", idle, o.positions[outboxStream])
	}
	var txid int
	_, err := fmt.Sscanf(idle, "txid %d", &txid)
	o.must(err)
	o.run(fmt.Sprintf("delete from TABLE where txid < '%d'", txid))
	o.add(1, "8")
	o.expect("8")
	o.run("delete from TABLE")
	o.add(1, "9")
	o.expect("9")
}

// The withdrawal's transaction is the older one, but commits after the deposit.
func rowLock(o *outbox) {
	withdraw, deposit := o.session(), o.session()
	withdraw("begin; select pg_current_xact_id()")
	deposit(insert + "('1')")
	withdraw(insert + "('2'); commit")
	o.expect("12")
}

func contendedRow(o *outbox) {
	const writers, each = 4, 50
	seed := uint64(time.Now().UnixNano())
	o.t.Logf("seed %d", seed)
	o.run("create table counter as select 0 n")
	var wg sync.WaitGroup
	defer wg.Wait()
	for w := range uint64(writers) {
		run, dice := o.session(), rand.New(rand.NewPCG(seed, w))
		wg.Go(func() {
			for range each {
				run("begin; select pg_current_xact_id()")
				if dice.IntN(4) == 0 {
					run(insert + "('0'); rollback; begin")
				}
				run("update counter set n = n + 1; insert into TABLE (payload) select to_jsonb(n) from counter; commit")
			}
		})
	}
	next, done := 1, errors.New("done")
	err := o.reader().Read(o.t.Context(), nil, func(records []connectors.Record) error {
		for _, r := range records {
			if r.Name != "" && string(r.Body) != fmt.Sprint(next) {
				return fmt.Errorf("got change %s, want %d", r.Body, next)
			} else if r.Name != "" {
				next++
			}
		}
		if next > writers*each {
			return done
		}
		return nil
	})
	if !errors.Is(err, done) {
		o.t.Error(err)
	}
}

func startAndSeek(o *outbox) {
	o.start = "latest"
	o.expect("") // the start is stored although the table is empty
	o.run(insert + "('1'), ('2'), ('3')")
	o.expect("123")
	o.seek("2")
	o.expect("23")
	o.seek("earliest")
	o.expect("123")
	late := o.session()
	late("begin;" + insert + "('4')")
	o.add(1, "5")
	o.seek("latest")
	o.expect("")
	late("commit")
	o.expect("4")
	o.start, o.positions = "5", map[string]string{}
	o.expect("5")
	o.expect("")
}

// Release 2e14838 reads in the order of (txid, id), and knows only the first three fields of a position.
func earlierRelease(o *outbox) {
	o.byTxid = true
	a, b := o.session(), o.session()
	a("begin; select pg_current_xact_id()")
	b(insert + "('3'), ('4')")
	o.expect("")
	a(insert + "('1'), ('2'); commit")
	o.expect("1234")
	positionAfter := func(payload string) string {
		return o.run("select format('txid %s id %s table %s', txid, id, tableoid) from TABLE where payload = '" + payload + "'")[0]
	}
	if got, want := o.positions[outboxStream], positionAfter("4"); !strings.HasPrefix(got, want+" ") {
		o.t.Fatalf("the position is %q, and the earlier release would read %q", got, want)
	}
	for _, o.byTxid = range []bool{true, false} {
		o.positions[outboxStream] = positionAfter("1")
		got, err := o.read()
		o.must(err)
		more, err := o.read()
		o.must(err)
		if strings.Join(append(got, more...), "") != "234" {
			o.t.Errorf("by txid %t: read %q and %q", o.byTxid, got, more)
		}
		o.expect("")
	}
}

func unfitTable(o *outbox) {
	o.run("do $$ begin execute 'alter sequence ' || pg_get_serial_sequence('TABLE', 'id') || ' cache 20'; end $$")
	o.expectError(false, "CACHE 1")
	o.run("alter table TABLE drop id; alter table TABLE add id bigserial")
	o.expectError(false, "primary key")
	o.run("alter table TABLE alter txid drop not null")
	o.expectError(false, "not null")
}

func restoredDump(o *outbox) {
	o.run("insert into TABLE (txid, payload) values ('5000000', '1')")
	o.add(1, "2")
	o.expectError(true, "restored from another server")
	o.run("update TABLE set txid = default")
	o.expect("12")

	o.run("insert into TABLE (txid, payload) values ('5', '3')")
	o.expectError(true, "row 3 was not read")
	// The truncation commits while the reader waits for the lock.
	truncate, read := o.session(), make(chan error, 1)
	truncate("begin; truncate TABLE")
	go func() {
		_, err := o.read()
		read <- err
	}()
	testutil.WaitUntil(o.t, "the reader waits", func() bool { return len(o.run("select pid from pg_locks where not granted")) > 0 })
	truncate("commit")
	if err := <-read; !errors.Is(err, connectors.ErrStopped) || !strings.Contains(err.Error(), "reloaded") {
		o.t.Fatalf("after a truncation: %v", err)
	}
	o.run("drop table TABLE;" + create)
	o.expectError(true, "not the one")
}

func rowSecurity(o *outbox) {
	o.add(1, "1")
	o.run("create role reader login password 'p'; grant select on TABLE to reader; revoke execute on function pg_control_system from public")
	limited := o.on(&servers.Database{URL: "postgres://reader:p@" + o.db.Addr + "/postgres?sslmode=disable"})
	limited.expect("1")
	o.run("alter table TABLE enable row level security; create policy part on TABLE using (id % 2 = 1)")
	o.add(2, "2")
	limited.expectError(true, "row-level security")
	o.run("alter table TABLE disable row level security")
	limited.expect("22")
}

func behindPgBouncer(o *outbox) {
	o = o.on(o.db.PgBouncer(o.t))
	for range 3 {
		o.add(1, "1")
		o.expect("1")
	}
}

func failover(o *outbox) {
	o.add(5, "1")
	o.expect("11111")
	standby := o.db.Copy(o.t, true)
	complete := o.on(standby)
	o.add(10, "2")
	o.expect(strings.Repeat("2", 10))
	lossy := o.on(standby)
	complete.expectError(false, "standby")

	standby.Query(o.t, "select pg_promote()")
	complete.expectProblem("timeline 1 to 2")
	lossy.expectError(true, "lost transactions")
	// It is still noticed once the new primary has used those transaction ids again.
	lossy.add(30, "3")
	lossy.expectError(true, "lost commits")
	complete.expect(strings.Repeat("3", 30))
}

func restoredServer(o *outbox) {
	o.add(5, "1")
	restored := o.db.Copy(o.t, false)
	o.add(10, "2")
	o.expect("11111" + strings.Repeat("2", 10))
	o = o.on(restored)
	o.add(60, "3")
	o.expectError(true, "lost commits")
	o.seek("6")
	o.expect(strings.Repeat("3", 60))
}

func replacedServer(o *outbox) {
	o.add(5, "1")
	o.expect("11111")
	o = o.on(servers.Postgres(o.t))
	o.run(create)
	o.add(60, "1")
	for _, o.byTxid = range []bool{false, true} {
		o.expectError(true, "database is not the one")
	}
}

// A new row arrives before every page, so the reader is never idle.
func caughtUp(o *outbox) {
	const backlog = 2*pollRows + 10
	o.run(fmt.Sprintf("insert into TABLE (payload) select '1' from generate_series(1, %d)", backlog))
	ctx, stop := context.WithCancel(o.t.Context())
	defer stop()
	read, readWhenTold := 0, 0
	var remaining []uint64
	ctx = connectors.WithRemaining(ctx, func(rows uint64) { remaining = append(remaining, rows) })
	_ = o.reader().Read(connectors.WithCaughtUp(ctx, func() {
		readWhenTold = read
		stop()
	}), o.positions, func(records []connectors.Record) error {
		read += len(records)
		if read > 2*backlog {
			stop()
		}
		o.add(1, "2")
		return nil
	})
	if readWhenTold < backlog {
		o.t.Errorf("it has caught up after %d of %d rows", readWhenTold, backlog)
	}
	if remaining[0] != backlog-pollRows+1 || remaining[len(remaining)-1] != 0 {
		o.t.Errorf("it has reported %v remaining rows", remaining)
	}
}

// readToTheEnd returns the payloads that were read until the reader caught up. It calls taken after each page with rows.
func (o *outbox) readToTheEnd(taken func()) (payloads string) {
	ctx, stop := context.WithTimeout(o.t.Context(), time.Minute)
	defer stop()
	err := o.reader().Read(connectors.WithCaughtUp(ctx, stop), o.positions, func(records []connectors.Record) error {
		for _, r := range records {
			payloads += string(r.Body)
		}
		if len(records) > 0 {
			taken()
		}
		return nil
	})
	if !errors.Is(ctx.Err(), context.Canceled) {
		o.t.Fatalf("it has not caught up: %v", err)
	}
	return payloads
}

// slowCount gives the reader's connections a count(*) that does not end.
func slowCount(o *outbox) {
	const backlog = 2 * pollRows
	o.run(fmt.Sprintf("insert into TABLE (payload) select '1' from generate_series(1, %d)", backlog))
	o.run(`create schema slow;
		create function slow.step(int8) returns int8 language sql as 'select $1 from pg_sleep(600)';
		create aggregate slow.count(*) (sfunc = slow.step, stype = int8);
		alter role current_user set search_path = slow, pg_catalog, public`)
	defer o.run("alter role current_user reset search_path")
	if got := o.readToTheEnd(func() {}); len(got) != backlog {
		o.t.Errorf("it has caught up after %d of %d rows", len(got), backlog)
	}
}

func longTransaction(o *outbox) {
	long := o.session()
	long("begin;" + insert + "('1')")
	defer long("rollback")
	o.add(1, "2")
	if got := o.readToTheEnd(func() {}); got != "2" {
		o.t.Errorf("it has caught up after %q", got)
	}
}

// Rows keep arriving, while one that was committed from the start still waits for older transactions.
func heldByTxid(o *outbox) {
	o.byTxid = true
	o.add(1, "1")
	open := []func(string){o.session(), o.session()}
	for _, session := range open {
		session("begin;" + insert + "('2')")
	}
	o.add(1, "3")
	got := o.readToTheEnd(func() {
		if len(open) > 0 {
			open[0]("commit")
			open = open[1:]
		}
	})
	if got != "1223" {
		o.t.Errorf("it has caught up after %q", got)
	}
}

// The new primary reuses the ids and txids of the lost rows, for another entity. The log's position is
// left out of the stored one, as on a server that withholds it.
func equalPayloads(o *outbox) {
	const row = "begin; insert into TABLE (aggregateid, payload) values (%d, '1'); commit;"
	o.add(5, "1")
	standby := o.db.Copy(o.t, true)
	o.run(strings.Repeat(fmt.Sprintf(row, 1), 10))
	o.expect(strings.Repeat("1", 15))
	at, err := parsePosition(o.positions[outboxStream])
	o.must(err)
	at.wal = 0
	o.positions[outboxStream] = at.String()
	o = o.on(standby)
	standby.Query(o.t, "select pg_promote()")
	o.run(strings.Repeat(fmt.Sprintf(row, 2), 30))
	o.expectError(true, "row 15, which was read, is gone or has changed")
}

// Both anchors are the row with the higher id, which the standby has.
func lostLowerID(o *outbox) {
	lost := o.session()
	lost("begin;" + insert + "('1')")
	o.add(1, "2")
	standby := o.db.Copy(o.t, true)
	lost("commit")
	o.expect("12")
	o = o.on(standby)
	standby.Query(o.t, "select pg_promote()")
	o.expectProblem("timeline 1 to 2")
	o.add(1, "3")
	o.expect("3")
}

// The old server keeps running after the secret has changed, or the name has moved to the new one.
func switchedServer(o *outbox) {
	o.add(1, "1")
	next := o.on(o.db.Copy(o.t, false))
	next.add(1, "2")
	r, url := o.reader(), o.db.URL
	r.secrets, r.maxConnAge = func(string) (string, error) { return url, nil }, time.Hour
	done, idle := errors.New("done"), 0
	err := r.Read(o.t.Context(), nil, func(records []connectors.Record) error {
		url = next.db.URL
		if len(records) > 0 && string(records[len(records)-1].Body) == "2" {
			return done
		}
		idle++
		if idle > 5 {
			return errors.New("the old server is still read")
		}
		return nil
	})
	if !errors.Is(err, done) {
		o.t.Error(err)
	}
	c, err := r.connect(o.t.Context())
	o.must(err)
	defer c.close(o.t.Context())
	first := c.conn
	c.connected = c.connected.Add(-r.maxConnAge)
	o.must(r.refresh(o.t.Context(), c))
	if c.conn == first || !first.IsClosed() {
		o.t.Error("an old connection is kept")
	}
}

func cleanUpAndRestore(o *outbox) {
	blank := o.on(o.db)
	o.add(5, "1")
	o.expect("11111")
	restored, intact := o.on(o.db), o.on(o.db)
	o.add(20, "2")
	intact.epoch = 1
	intact.expect(strings.Repeat("2", 20))
	o.run("delete from TABLE where id < 25")
	o.add(1, "3")
	restored.epoch, blank.epoch = 1, 1
	restored.expectProblem("ids 6 to 24 are not in the table")
	restored.expect("23")
	blank.expectProblem("ids 1 to 24 are not in the table")
	blank.expect("23")

	o.run("delete from TABLE") // without a further restore, that is the application's business
	restored.expect("")
	restored.epoch = 2
	restored.expectProblem("id 26 and any later ones")
}

// The migration rewrites the table, and commits while the reader waits for the lock.
func migration(o *outbox) {
	o.add(5, "1")
	o.expect("11111")
	migrate, read := o.session(), make(chan error, 1)
	migrate("begin; alter table TABLE add uid uuid default gen_random_uuid()")
	go func() {
		_, err := o.read()
		read <- err
	}()
	testutil.WaitUntil(o.t, "the reader waits", func() bool { return len(o.run("select pid from pg_locks where not granted")) > 0 })
	migrate("commit")
	o.must(<-read)
	o.add(1, "2")
	o.expect("2")
}

func partitions(o *outbox) {
	const partitioned = `drop table TABLE; create table TABLE (id bigserial, day int not null default 1,
		txid xid8 not null default pg_current_xact_id(), aggregateid int, type text, payload jsonb, primary key (%s)) partition by list (day);
		create table day1 partition of TABLE for values in (1); create table day2 partition of TABLE for values in (2)`
	o.run(fmt.Sprintf(partitioned, "day, id"))
	o.expectError(false, "(id, PARTITION KEY)")
	o.run(fmt.Sprintf(partitioned, "id, day"))
	o.run("insert into TABLE (day, payload) values (2, '1'), (1, '2'), (2, '3')")
	o.expect("123")
	o.run("drop table day1; insert into TABLE (day, payload) values (2, '4')")
	o.expect("4")
}

func columnGrants(o *outbox) {
	o.add(1, "1")
	o.run("create role columns login password 'p'; grant select (id, txid, aggregateid, type, payload) on TABLE to columns")
	o.on(&servers.Database{URL: "postgres://columns:p@" + o.db.Addr + "/postgres?sslmode=disable"}).expect("1")
}
