package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"writ/base/testutil"
	"writ/internal/tools/process"
)

func startPostgres(r *run) ([]string, error) {
	bin := "" // by PATH, unless it is named, or is where Debian keeps it
	if found, _ := filepath.Glob(cmp.Or(os.Getenv("WRIT_POSTGRES_BIN"), "/usr/lib/postgresql/*/bin")); len(found) > 0 {
		bin = slices.Max(found)
	}
	tool := func(name string, args ...string) process.Command {
		return process.Command{Args: append([]string{filepath.Join(bin, name), "-D", "data"}, args...), Dir: r.dir, Unprivileged: true}
	}
	// One large segment, written ahead, stands for the recycled ones of a server that has run for a while.
	_, err := process.Run(context.Background(), tool("initdb", "--locale=C", "-A", "trust", "-U", "postgres", "--wal-segsize=256"))
	if err != nil {
		return nil, fmt.Errorf("set up PostgreSQL: %w", err)
	}
	address := r.address()
	host, port, _ := net.SplitHostPort(address)
	r.postgres, err = r.start(tool("postgres", "-h", host, "-p", port, "-k", "", "--shared_buffers=2GB", "--wal_buffers=64MB"))
	return []string{address}, err
}

const postgresSchema = `
CREATE TABLE accounts(id int PRIMARY KEY, n bigint NOT NULL, total bigint NOT NULL) WITH (fillfactor=50);
CREATE TABLE statements(LIKE accounts INCLUDING ALL) WITH (fillfactor=50);
CREATE TABLE answers(key uuid PRIMARY KEY, n bigint NOT NULL, total bigint NOT NULL, created timestamptz NOT NULL DEFAULT now());
CREATE TABLE applied(key uuid PRIMARY KEY, created timestamptz NOT NULL DEFAULT now());
CREATE TABLE outbox(id bigint GENERATED ALWAYS AS IDENTITY (CACHE 32) PRIMARY KEY, event bytea NOT NULL);
INSERT INTO accounts SELECT g, 0, 0 FROM generate_series(0, %d) g;
ANALYZE accounts`

// One statement is one transaction and one round trip.
const postgresExecute = `
WITH a AS (
	UPDATE accounts SET n = n + 1, total = total + $3
	WHERE id = $2 AND NOT EXISTS (SELECT 1 FROM answers WHERE key = $1) RETURNING n, total
), k AS (INSERT INTO answers(key, n, total) SELECT $1, n, total FROM a
), o AS (INSERT INTO outbox(event) SELECT $4::bytea FROM a)
SELECT n, total FROM a`

// Statements are taken in order, so that two relays cannot deadlock.
const postgresApply = `
WITH events AS (SELECT * FROM unnest($1::uuid[], $2::int[], $3::bigint[]) AS t(key, id, amount)
), fresh AS (INSERT INTO applied(key) SELECT key FROM events ON CONFLICT DO NOTHING RETURNING key)
INSERT INTO statements AS s SELECT id, count(*), sum(amount) FROM events JOIN fresh USING (key) GROUP BY id ORDER BY id
ON CONFLICT (id) DO UPDATE SET n = s.n + excluded.n, total = s.total + excluded.total`

type postgresStore struct {
	commands, events *pgxpool.Pool
	wake             chan struct{}
}

// postgresURL returns the connection string for a pool. It rules out sequential scans, because the tables outgrow
// their statistics at once.
func postgresURL(address string) string {
	return "postgres://postgres@" + address + "/postgres?sslmode=disable&enable_seqscan=off&jit=off&pool_max_conns=32"
}

func openPostgres(ctx context.Context, endpoints []string) (_ store, err error) {
	url := postgresURL(endpoints[0])
	s := &postgresStore{wake: make(chan struct{}, 1)}
	if s.commands, err = pgxpool.New(ctx, url); err != nil {
		return nil, err
	}
	if s.events, err = pgxpool.New(ctx, url); err != nil {
		return nil, err
	}
	return s, testutil.Poll(ctx, "create the tables", func(ctx context.Context) error {
		_, err := s.commands.Exec(ctx, fmt.Sprintf(postgresSchema, entities-1))
		return err
	})
}

func (s *postgresStore) execute(ctx context.Context, c command) (t tally, err error) {
	err = s.commands.QueryRow(ctx, postgresExecute, c.key(), c.entity(), c.effect().Sum, []byte(c)).Scan(&t.Count, &t.Sum)
	if errors.Is(err, pgx.ErrNoRows) {
		err = s.commands.QueryRow(ctx, `SELECT n, total FROM answers WHERE key = $1`, c.key()).Scan(&t.Count, &t.Sum)
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return t, err
}

func (s *postgresStore) read(ctx context.Context, account int) (t tally, err error) {
	err = s.commands.QueryRow(ctx, `SELECT n, total FROM accounts WHERE id = $1`, account).Scan(&t.Count, &t.Sum)
	return t, err
}

func (s *postgresStore) relay(ctx context.Context) error {
	step := func() error {
		var n int
		err := pgx.BeginFunc(ctx, s.events, func(tx pgx.Tx) (err error) {
			n, err = s.deliver(ctx, tx)
			return err
		})
		if n < relayBatch {
			select {
			case <-s.wake:
			case <-time.After(100 * time.Millisecond):
			}
		}
		return err
	}
	return repeat(slices.Repeat([]func() error{step}, relays)...)
}

func (s *postgresStore) deliver(ctx context.Context, claim pgx.Tx) (int, error) {
	var (
		id           int64
		event        []byte
		ids, amounts []int64
		keys         [][16]byte
		to           []int
	)
	rows, _ := claim.Query(ctx, `SELECT id, event FROM outbox ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED`, relayBatch)
	if _, err := pgx.ForEachRow(rows, []any{&id, &event}, func() error { // also has the error of Query
		c := command(event)
		ids, keys, to, amounts = append(ids, id), append(keys, c.key()), append(to, c.entity()), append(amounts, c.effect().Sum)
		return nil
	}); err != nil || len(ids) == 0 {
		return 0, err
	}
	if _, err := s.events.Exec(ctx, postgresApply, keys, to, amounts); err != nil {
		return 0, err
	}
	_, err := claim.Exec(ctx, `DELETE FROM outbox WHERE id = ANY($1)`, ids)
	return len(ids), err
}

func (s *postgresStore) audit(ctx context.Context) (a audit, err error) {
	err = s.commands.QueryRow(ctx, `SELECT a.*, s.*, (SELECT count(*) FROM answers) + (SELECT count(*) FROM applied), (SELECT count(*) FROM outbox)
		FROM (SELECT sum(n) n, sum(total) total FROM accounts) a, (SELECT sum(n) n, sum(total) total FROM statements) s`).
		Scan(&a.Accounts.Count, &a.Accounts.Sum, &a.Statements.Count, &a.Statements.Sum, &a.Keys, &a.Outbox)
	return a, err
}
