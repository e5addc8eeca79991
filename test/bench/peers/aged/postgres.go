package aged

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"writ/internal/tools/process"
)

// postgres is a server with default settings, except that a quarter of its memory is shared buffers.
type postgres struct{ *cluster }

func postgresTool(name string) string {
	found, _ := filepath.Glob(cmp.Or(os.Getenv("WRIT_POSTGRES_BIN"), "/usr/lib/postgresql/*/bin")) // where Debian keeps them
	if len(found) == 0 {
		return name
	}
	return filepath.Join(slices.Max(found), name)
}

func (p postgres) url() string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable", p.port)
}

func (p postgres) fill(ctx context.Context) error {
	if _, err := process.Run(ctx, process.Command{
		Args: []string{postgresTool("initdb"), "-D", "data", "--locale=C", "-A", "trust", "-U", "postgres"},
		Dir:  p.hosts[0].volume.Dir, Unprivileged: true,
	}); err != nil {
		return err
	}
	if err := p.start(ctx); err != nil {
		return err
	}
	conn, err := pgx.Connect(ctx, p.url())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	// PostgreSQL compresses only rows of more than 2 kB, but then the text must not repeat itself.
	text := fmt.Sprintf(`left(repeat(md5(n::text), %d), %d)`, p.size/32+1, p.size)
	if p.size > 1900 {
		text = fmt.Sprintf(`(SELECT left(string_agg(md5(n || '-' || i), ''), %d) FROM generate_series(0, %d) i)`, p.size, p.size/32)
	}
	for _, statement := range []string{
		`CREATE TABLE orders(id uuid PRIMARY KEY, customer uuid, body text, changes bigint)`,
		`CREATE TABLE answers(key uuid PRIMARY KEY, id uuid, reply bigint, created timestamptz DEFAULT now())`,
		fmt.Sprintf(`INSERT INTO orders SELECT md5(n::text)::uuid, md5('customer' || n %% %d)::uuid, %s, 1 FROM generate_series(1, %d) n`,
			customers, text, p.setup.orders),
		fmt.Sprintf(`INSERT INTO answers SELECT md5('key' || n)::uuid, md5(n::text)::uuid, 1 FROM generate_series(1, %d) n`, p.setup.orders),
		`CREATE INDEX ON orders(customer)`,
		`VACUUM ANALYZE`,
	} {
		if _, err := conn.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

func (p postgres) start(ctx context.Context) error {
	h := p.hosts[0]
	buffers := 2048
	if p.memoryMB > 0 {
		buffers = p.memoryMB / 4
	}
	if err := h.start([]string{
		"setpriv", "--reuid=nobody", postgresTool("postgres"), "-D", h.dataDir(), "-h", "127.0.0.1", "-p", strconv.Itoa(p.port), "-k", "",
		fmt.Sprintf("--shared_buffers=%dMB", buffers), "--shared_memory_type=mmap", "--dynamic_shared_memory_type=mmap",
	}); err != nil {
		return err
	}
	return h.server.Await(ctx, readyInterval, func(ctx context.Context) error {
		conn, err := pgx.Connect(ctx, p.url())
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	})
}

func (postgres) settle(context.Context) error { return nil }

// inspect reports nothing, because PostgreSQL's buffers and the size of its log bound what it defers.
func (postgres) inspect(context.Context) (condition, error) { return condition{}, nil }

func (p postgres) connect(ctx context.Context) (store, error) {
	pool, err := pgxpool.New(ctx, p.url()+"&pool_max_conns=32")
	return postgresStore{pool}, err
}

// readyInterval is the resolution of the time to start.
const readyInterval = 50 * time.Millisecond

// postgresStore makes each call one statement.
type postgresStore struct{ pool *pgxpool.Pool }

const storeAnswer = ` RETURNING changes) INSERT INTO answers SELECT $2, $1, changes FROM o RETURNING reply`

func (s postgresStore) create(ctx context.Context, o order) (changes int64, err error) {
	err = s.pool.QueryRow(ctx, `WITH o AS (INSERT INTO orders VALUES ($1, $3, $4, 1)`+storeAnswer, o.id, o.key, o.customer, o.text).Scan(&changes)
	return changes, err
}

func (s postgresStore) update(ctx context.Context, id, key string) (changes int64, err error) {
	err = s.pool.QueryRow(ctx, `WITH o AS (UPDATE orders SET changes = changes + 1 WHERE id = $1`+storeAnswer, id, key).Scan(&changes)
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, nil
	}
	return changes, err
}

func (s postgresStore) read(ctx context.Context, id string) (text string, err error) {
	err = s.pool.QueryRow(ctx, `SELECT body FROM orders WHERE id = $1`, id).Scan(&text)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	return text, err
}

func (s postgresStore) find(ctx context.Context, customer string) ([]string, error) {
	return s.list(ctx, `customer = $1`, customer)
}

func (s postgresStore) listFrom(ctx context.Context, customer string) ([]string, error) {
	return s.list(ctx, `customer >= $1 ORDER BY customer LIMIT `+strconv.Itoa(rangeSize), customer)
}

func (s postgresStore) list(ctx context.Context, condition, customer string) ([]string, error) {
	rows, _ := s.pool.Query(ctx, `SELECT id::text, body FROM orders WHERE `+condition, customer) // the rows report an error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (id string, err error) {
		err = row.Scan(&id, new(string))
		return id, err
	})
}

func (postgresStore) refusals() int64 { return 0 }

func (s postgresStore) close() { s.pool.Close() }
