package postgres

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"writ/connectors"
	"writ/test/servers"
)

const unrelatedWrite = "select pg_logical_emit_message(true, 'test', ''::text)"

// promote returns the same source on a standby that has become the primary.
func (o *outbox) promote(standby *servers.Database) *outbox {
	standby.Query(o.t, "select pg_promote()")
	return o.on(standby)
}

// addPage inserts as many rows as one read takes, in one transaction.
func (o *outbox) addPage() (payloads string) {
	o.run(fmt.Sprintf("insert into TABLE (payload) select '1' from generate_series(1, %d)", pollRows))
	return strings.Repeat("1", pollRows)
}

// expectSeek checks the preview of a seek, and the rows that are then read. It leaves o as it is.
func (o *outbox) expectSeek(to string, want connectors.SeekCounts, payloads string) {
	o.t.Helper()
	moved := o.on(o.db)
	moved.seek(to)
	counts, err := o.reader().CountSeek(o.t.Context(), o.positions, moved.positions)
	o.must(err)
	if got := moved.readToTheEnd(func() {}); got != payloads || counts != want {
		o.t.Errorf("a seek to %s counts %+v and reads %q; want %+v and %q", to, counts, got, want, payloads)
	}
}

// follow returns a function that reads a page from o.db with one lasting cursor.
func (o *outbox) follow() func() string {
	r := o.reader()
	c, err := r.open(o.t.Context(), o.positions)
	o.must(err)
	o.t.Cleanup(func() { c.close(o.t.Context()) })
	return func() (payloads string) {
		o.must(r.refresh(o.t.Context(), c))
		records, _, err := c.next(o.t.Context())
		o.must(err)
		for _, record := range records {
			o.positions[outboxStream] = record.Position
			payloads += string(record.Body)
		}
		return payloads
	}
}

// backdateStart makes the source notice a restart even if the server has started twice within a second.
func (o *outbox) backdateStart() {
	at, err := storedPosition(o.positions)
	o.must(err)
	at.origin.started--
	o.positions[outboxStream] = at.String()
}

func failoverWithBacklog(o *outbox) {
	page := o.addPage()
	o.add(2, "2")
	standby := o.db.Copy(o.t, true)
	o.run(unrelatedWrite)
	o.expect(page)
	o = o.promote(standby)
	o.add(1, "3")
	o.expectProblem("timeline 1 to 2")
	o.expect("22")
	o.expect("3")
}

// The new primary writes rows that equal the lost ones in every column.
func lookalikeRows(o *outbox) {
	o.add(2, "1")
	standby := o.db.Copy(o.t, true)
	o.run(unrelatedWrite)
	watching := o.on(o.db)
	poll := watching.follow()
	poll()
	o.add(3, "1")
	poll()
	o.expect("11111")
	lost := o.run("select format('(%s, %L, %L)', id, txid, payload) from TABLE where id > 2")
	o = o.promote(standby)
	o.run(strings.Repeat("begin; select pg_current_xact_id(); commit;", 50))
	o.run("insert into TABLE (id, txid, payload) values " + strings.Join(lost, ","))
	o.expectError(true, "other rows have the same content")
	watching.on(standby).expectError(true, "before it had replayed row 5")
	o.expectSeek("3", connectors.SeekCounts{Repeated: 3, Estimated: true}, "111")
}

// The rows are as in lookalikeRows, but no server can say where it was promoted: one has restarted since, and the other
// was restored from a copy of its files.
func lookalikesAfterRestart(o *outbox) {
	o.add(2, "1")
	standby := o.db.Standby(o.t, false)
	standby.Disconnect(o.t)
	restored := o.db.Copy(o.t, false)
	o.run("select pg_switch_wal()") // so that the log ends after that of the copy
	o.run(unrelatedWrite)
	poll := o.follow()
	poll()
	o.add(3, "1")
	poll()
	lost := o.run("select format('(%s, %L, %L)', id, txid, payload) from TABLE where id > 2")
	promoted := o.promote(standby.Database)
	standby.Stop(o.t)
	standby.Restart(o.t)
	restarted := o.on(restored)
	restarted.backdateStart()
	for want, o := range map[string]*outbox{"other rows have the same content": promoted, "before it had replayed row 5": restarted} {
		o.run(strings.Repeat("begin; select pg_current_xact_id(); commit;", 50))
		o.run("insert into TABLE (id, txid, payload) values " + strings.Join(lost, ","))
		o.expectError(true, want)
		o.expectSeek("3", connectors.SeekCounts{Repeated: 3, Estimated: true}, "111")
	}
}

// The new primary has forgotten where it was promoted, and the last row has the same content as others. Each table
// has other columns. In one, the last row is then replaced, as after a loss.
func timesTellLookalikesApart(o *outbox) {
	server := servers.RestartablePostgres(o.t)
	standby := server.Standby(o.t, false)
	cases := []struct {
		column, before, after string
		stops                 bool
		source                *outbox
	}{
		{column: "extra timestamptz default now()"},
		{column: `"a%s""b" uuid default gen_random_uuid(), done timestamp`, before: "update TABLE set done = now() where id < 3"},
		{column: "extra text default gen_random_uuid()"},
		{column: "extra timestamp", before: "update TABLE set extra = date_trunc('second', now()) + id * interval '1 ms'"},
		{column: "extra timestamptz default now()", after: "update TABLE set extra = default where id = 3", stops: true},
		{column: "extra bigserial", stops: true},
		{column: "extra uuid generated always as (md5(id::text)::uuid) stored", stops: true},
		{column: "extra text default 'new'", before: "update TABLE set extra = 'done' where id < 3", stops: true},
		{column: "extra timestamptz", before: "update TABLE set extra = now() where id < 3", stops: true},
		{column: "extra timestamptz", before: "update TABLE set extra = current_date + id::int", stops: true},
	}
	for i := range cases {
		c := &cases[i]
		c.source = o.on(server.Database)
		c.source.table, c.source.positions = fmt.Sprint("lookalikes", i), map[string]string{}
		c.source.run(strings.TrimSuffix(create, ")") + ", " + c.column + ")")
		for range 3 { // the statements of one query share now()
			c.source.add(1, "1")
		}
		c.source.run(cmp.Or(c.before, "select 1"))
		c.source.expect("111")
	}
	server.Stop(o.t) // a clean stop sends the rest of the log
	standby.Query(o.t, "select pg_promote()")
	standby.Stop(o.t)
	standby.Restart(o.t)
	for _, c := range cases {
		o.t.Log(c.column)
		moved := c.source.on(standby.Database)
		moved.run(cmp.Or(c.after, "select 1"))
		moved.add(1, "2")
		if c.stops {
			moved.expectError(true, "other rows have the same content")
			continue
		}
		moved.expectProblem("timeline 1 to 2")
		moved.expect("2")
	}
}

// Equal rows do not stop a source whose server has lost nothing in a crash or a restart.
func harmlessRestart(o *outbox) {
	server := servers.RestartablePostgres(o.t)
	o = o.on(server.Database)
	o.run(create)
	for _, end := range []func(){server.Crash, func() { server.Stop(o.t) }} {
		poll := o.follow()
		poll()
		o.add(3, "1")
		poll()
		end()
		server.Restart(o.t)
		o.backdateStart()
		o.add(1, "2")
		o.expect("2")
	}
}

// The application reserves ids in advance, so a row with a reused txid can have a low id.
func reservedID(o *outbox) {
	const row = "insert into TABLE (id, payload) values (%d, '%[1]d')"
	o.run(fmt.Sprintf(row, 9))
	standby := o.db.Copy(o.t, true)
	o.run(fmt.Sprintf(row, 1))
	o.expect("19")
	o = o.promote(standby)
	for id := 2; id < 9; id++ {
		o.run(fmt.Sprintf(row, id))
	}
	o.expectError(true, "row 1, which was read, is gone")
}

// Only unread rows are lost, and the cursor reaches the new primary without an error.
func reusedInBacklog(o *outbox) {
	page := o.addPage()
	standby := o.db.Copy(o.t, true)
	o.add(1, "0")
	poll := o.follow()
	got := poll()
	o.db = o.promote(standby).db
	o.run(insert + "('2'), ('3')")
	o.add(5, "4")
	for range 3 {
		got += poll()
	}
	if got != page+"2344444" {
		o.t.Errorf("after the first page, it has read %q", strings.TrimPrefix(got, page))
	}
}

func seekAfterLoss(o *outbox) {
	late := o.session()
	late("begin;" + insert + "('7')")
	page := o.addPage()
	o.add(1, "2")
	o.expect(page)
	late("commit")
	standby := o.db.Copy(o.t, true)
	o.add(3, "0")
	backlog := o.on(o.db)
	backlog.positions = map[string]string{}
	backlog.expect("7" + page[1:])
	o.expect("2")
	o.expect("7000")

	o, backlog = o.promote(standby), backlog.on(standby)
	backlog.expectError(true, "lost transactions")
	backlog.expectSeek("503", connectors.SeekCounts{Estimated: true}, "12")
	o.run("insert into TABLE (id, payload) values (600, '3')")
	o.expectError(true, "lost transactions")
	o.expectSeek("600", connectors.SeekCounts{Estimated: true}, "3")
	o.expectSeek("700", connectors.SeekCounts{Estimated: true}, "3")
	o.expectSeek("501", connectors.SeekCounts{Repeated: 2, Estimated: true}, "123")
	backlog.expectSeek("600", connectors.SeekCounts{Estimated: true}, "123")
	backlog.expectSeek("500", connectors.SeekCounts{Repeated: 1, Estimated: true}, "1123")
	backlog.expectSeek("latest", connectors.SeekCounts{Skipped: 3, Estimated: true}, "")
}

// The cause of the stop goes away before the operator seeks.
func seekAfterSymptom(o *outbox) {
	page := o.addPage()
	o.add(1, "2")
	standby := o.db.Copy(o.t, true)
	o.add(1, "0")
	o.expect(page)
	o = o.promote(standby)
	o.expectError(true, "lost transactions")
	o.add(5, "3")
	o.expectSeek("502", connectors.SeekCounts{}, "233333")

	at, err := storedPosition(o.positions)
	o.must(err)
	at.wal = 0 // as on a server that withholds it
	o.positions[outboxStream] = at.String()
	o.stopped = true
	o.expectSeek("502", connectors.SeekCounts{}, "233333")
}

func seekWithoutLoss(o *outbox) {
	o.run(insert + "('1'), ('2')")
	o.expect("12")
	o.run(insert + "('3'), ('4'), ('5')")
	o.expectSeek("5", connectors.SeekCounts{Skipped: 2}, "5")
	o.expectSeek("earliest", connectors.SeekCounts{Repeated: 2}, "12345")
	o = o.promote(o.db.Copy(o.t, true))
	o.expectSeek("5", connectors.SeekCounts{Skipped: 2}, "5")
	o.run("update TABLE set txid = default")
	o.expectError(true, "reloaded")
	o.expectSeek("3", connectors.SeekCounts{Skipped: 2, Estimated: true}, "345")
}

func upgrade(o *outbox) {
	old := servers.RestartablePostgres(o.t)
	o = o.on(old.Database)
	o.run(create)
	late := o.session()
	late("begin;" + insert + "('1')")
	o.add(2, "2")
	o.expect("22")
	late("commit")
	o = o.on(old.Upgrade(o.t))
	altered := o.on(o.db)
	o.add(1, "3")
	o.expectProblem("pg_upgrade")
	o.expect("13")
	o.run("delete from TABLE where id = 3")
	altered.expectError(true, "row 3, which was read, is gone")
	altered.expectSeek("4", connectors.SeekCounts{Estimated: true}, "13")
}

func FuzzPosition(f *testing.F) {
	const release10 = "txid 5 id 7 table 1 server 2 database 3 timeline 1 started 4 file 1 highest 7/8/a latest 7/8/a done 6:5 reading 9: routing b/b wal ff epoch 0"
	f.Add(release10)
	f.Add(release10 + " newest 6/8/c/d floor f0")
	f.Add(release10 + " newest 6/8/c/d floor f0 evidence e")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := parsePosition(text)
		if text == release10 && (err != nil || !strings.HasPrefix(p.String(), release10+" ")) {
			t.Fatalf("version 0.10.0 could not read %q, error: %v", &p, err)
		}
		if err != nil {
			return
		}
		if again, err := parsePosition(p.String()); err != nil || again.String() != p.String() {
			t.Errorf("%q is read as %q, error: %v", &p, &again, err)
		}
	})
}
