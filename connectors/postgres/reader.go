package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/base/pgdial"
	"writ/base/syncutil"
	"writ/connectors"
)

const (
	pollEvery   = 200 * time.Millisecond
	pollTimeout = 30 * time.Second
	// maxHeld is how long an older, unfinished transaction may keep committed rows from being read before the
	// source reports a failure.
	maxHeld = time.Minute
	// outboxStream is the name under which the source stores its read position in the table. It is a constant
	// instead of the table's name, so that renaming the table does not make the source read it again from the
	// start.
	outboxStream = "outbox"
)

// reader reads an outbox table. It repeatedly takes a transaction snapshot, and reads the rows that were
// committed since the previous snapshot, in the order of their ids. Simply reading by id would skip rows
// whose transactions commit late.
//
// Rows that are written under the same row lock arrive in commit order, because a transaction that waited for
// the lock commits after its holder and gets a higher id.
//
// The order of transaction ids would not do: a transaction gets its id at its first write, before it waits for a lock,
// so a withdrawal could overtake its deposit. A replication slot has the order of all commits, but fills the database's
// disk while Writ is away.
type reader struct {
	URL   connectors.Secret `json:"url" need:"the secret that holds the connection string, as \"secret:NAME\""`
	Table string            `json:"table" need:"the name of the outbox table, as in SQL"`
	Start string            `json:"start"`
	connectors.Plaintext

	secrets connectors.Secrets
	byTxid  bool
	// maxConnAge is how long a connection is used before the reader reconnects, which resolves the server's
	// host name again.
	maxConnAge time.Duration
}

// OpenReader validates a source's settings and returns a reader for its outbox table. It does no I/O. The
// reader implements [connectors.Seeker].
func OpenReader(settings []byte, secrets connectors.Secrets) (connectors.Reader, error) {
	return openReader(settings, secrets, false)
}

// OpenTxidReader is like [OpenReader], but reads rows in the order of (txid, id), for the sources that
// Writ 0.2.0 has created. That order can differ from commit order, even for rows that were written
// under the same row lock.
func OpenTxidReader(settings []byte, secrets connectors.Secrets) (connectors.Reader, error) {
	return openReader(settings, secrets, true)
}

func openReader(settings []byte, secrets connectors.Secrets, byTxid bool) (*reader, error) {
	r := &reader{Start: "earliest", secrets: secrets, byTxid: byTxid, maxConnAge: 30 * time.Second}
	if err := connectors.Decode(settings, r); err != nil {
		return r, err
	}
	if _, err := firstID(r.Start); err != nil {
		return r, fmt.Errorf(`"start": %w`, err)
	}
	return r, nil
}

// firstID parses a starting point, which is "earliest", "latest" or the id of the first row to read. It
// returns that id, or 0 for "earliest" and "latest".
func firstID(place string) (int64, error) {
	if place == "earliest" || place == "latest" {
		return 0, nil
	}
	id, err := strconv.ParseInt(place, 10, 64)
	if err != nil || id < 1 {
		return 0, errors.New(`write "earliest", "latest", or the id of the first row to read, such as "1042"`)
	}
	return id, nil
}

func (r *reader) Describe() (string, []string) { return "table " + r.Table, connectors.Names(r.URL) }

// Exposure implements [connectors.CredentialSender].
func (r *reader) Exposure() error {
	config, _ := Config(r.URL, r.secrets) // a connection reports the error
	return exposure(&r.Plaintext, config)
}

func (r *reader) Check(ctx context.Context) error { return r.Verify(ctx, nil) }

func (r *reader) Verify(ctx context.Context, positions map[string]string) error {
	c, err := r.open(ctx, positions)
	if err != nil {
		return err
	}
	defer c.close(ctx)
	_, _, err = c.next(ctx)
	return err
}

func (r *reader) Seek(ctx context.Context, positions map[string]string, to string) (map[string]string, error) {
	if _, err := firstID(to); err != nil {
		return nil, err
	}
	if to == "earliest" && r.Start == to {
		return map[string]string{outboxStream: ""}, nil
	}
	c, err := r.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer c.close(ctx)
	old, _ := storedPosition(positions) // a seek also replaces a malformed position
	if err := c.seek(ctx, old, to); err != nil {
		return nil, err
	}
	return map[string]string{outboxStream: c.at.String()}, nil
}

func (r *reader) connect(ctx context.Context) (*cursor, error) {
	c := &cursor{table: r.Table, strict: !r.byTxid}
	return c, r.refresh(ctx, c)
}

// refresh gives a cursor a new connection if it has none, if the secret with the connection string has
// changed, or if its connection is older than maxConnAge. Otherwise, after a PostgreSQL switchover, the
// cursor could keep reading from the old primary although the secret or the host name now points to the new
// one.
func (r *reader) refresh(ctx context.Context, c *cursor) error {
	if url, err := r.URL.Read(r.secrets); err != nil || url == c.url && time.Since(c.connected) < r.maxConnAge {
		return err
	}
	config, err := checkedConfig(&r.Plaintext, r.URL, r.secrets)
	if err != nil {
		return err
	}
	// Avoid named prepared statements, because a connection pooler in transaction mode does not keep them.
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	if c.conn != nil {
		// Close the old connection before opening the new one, because the database user may be limited to
		// one connection.
		c.close(ctx)
	}
	pgdial.CloseIfLost(&config.ConnConfig.Config, nil)
	conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
	if err != nil {
		return err
	}
	c.conn, c.url, c.connected, c.identity = conn, config.ConnString(), time.Now(), ""
	return nil
}

// open connects, and returns a cursor at the stored position or at the configured start.
func (r *reader) open(ctx context.Context, positions map[string]string) (*cursor, error) {
	c, err := r.connect(ctx)
	if err != nil {
		return nil, err
	}
	c.stored = positions[outboxStream]
	switch {
	case c.stored != "":
		c.at, err = parsePosition(c.stored)
		c.at.byTxid = c.at.byTxid && r.byTxid
	case r.Start != "earliest":
		err = c.seek(ctx, position{}, r.Start)
	default:
		c.at.byTxid = r.byTxid
	}
	if err != nil {
		c.close(ctx)
		return nil, err
	}
	return c, nil
}

func (r *reader) Read(ctx context.Context, positions map[string]string, take func([]connectors.Record) error) error {
	c, err := r.open(ctx, positions)
	if err != nil {
		return err
	}
	defer c.close(ctx)
	for free, snapshots := time.Now(), 0; ; {
		if err := r.refresh(ctx, c); err != nil {
			return err
		}
		records, held, err := c.next(ctx)
		switch {
		case err != nil:
		case len(records) > 0 || held == nil:
			err, free = take(records), time.Now()
			if !c.full {
				snapshots++
			}
			// Report that the reader has caught up only after it has finished reading two transaction
			// snapshots. One is not enough, because the first may be an old snapshot that was resumed from
			// the stored position.
			if !c.full && !c.waiting && snapshots > 1 && err == nil {
				connectors.CaughtUp(ctx)
			}
		case time.Since(free) > maxHeld:
			err = held
		}
		if err != nil {
			return err
		}
		c.reportRemaining(ctx)
		if len(records) == 0 && !syncutil.Sleep(ctx, pollEvery) {
			return errors.Join(held, ctx.Err())
		}
	}
}
