package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/connectors"
)

const (
	pollEvery   = 200 * time.Millisecond
	pollTimeout = 30 * time.Second
	pollBytes   = 4 << 20
	// heldMax is how long rows may wait for an older transaction before that is a failure.
	heldMax = time.Minute
	// The stream is not named after the table: one that is renamed must not be read again.
	outboxStream = "outbox"
	positionForm = "txid %d id %d table %d"
)

// reader reads an outbox table in the order of (txid, id), and only below the oldest
// transaction that still runs. No row can appear there any more. By id alone, it would pass
// rows whose transactions commit late.
type reader struct {
	URL     connectors.Secret `json:"url" need:"the secret that holds the connection string, as \"secret:NAME\""`
	Table   string            `json:"table" need:"the name of the outbox table, as in SQL"`
	secrets connectors.Secrets
}

// OpenReader checks the settings of a source. It does no I/O.
func OpenReader(settings []byte, secrets connectors.Secrets) (connectors.Reader, error) {
	r := &reader{secrets: secrets}
	return r, connectors.Decode(settings, r)
}

func (r *reader) Describe() (string, []string) { return "table " + r.Table, connectors.Names(r.URL) }

func (r *reader) Check(ctx context.Context) error {
	done := errors.New("checked")
	if err := r.Read(ctx, nil, func([]connectors.Record) error { return done }); !errors.Is(err, done) {
		return err
	}
	return nil
}

func (r *reader) Read(ctx context.Context, positions map[string]string, take func([]connectors.Record) error) error {
	config, err := Config(r.URL, r.secrets)
	if err != nil {
		return err
	}
	c := &cursor{table: r.Table}
	if stored := positions[outboxStream]; stored != "" {
		if _, err := fmt.Sscanf(stored, positionForm, &c.txid, &c.id, &c.oid); err != nil {
			return fmt.Errorf("%q is no position in a table", stored)
		}
	}
	if c.conn, err = pgx.ConnectConfig(ctx, config.ConnConfig); err != nil {
		return err
	}
	defer func() { _ = c.conn.Close(ctx) }()
	for free := time.Now(); ; {
		records, held, err := c.next(ctx)
		switch {
		case err != nil:
		case len(records) > 0 || held == nil:
			err, free = take(records), time.Now()
		case time.Since(free) > heldMax:
			err = held
		}
		if err != nil {
			return err
		}
		if len(records) > 0 {
			continue
		}
		select {
		case <-ctx.Done():
			return errors.Join(held, ctx.Err())
		case <-time.After(pollEvery):
		}
	}
}

// cursor stands behind the last row that was read.
type cursor struct {
	conn          *pgx.Conn
	table         string
	txid, id, oid int64
}

// The server reads the table's name, and gives it back quoted. A row with a null, a made-up
// or a repeated position would be passed over, so the table must not allow one.
const lookAtTable = `
select t::text, t::oid::int8, pg_snapshot_xmin(s)::text::int8, pg_snapshot_xmax(s)::text::int8,
	exists (select from pg_attribute join pg_attrdef on adrelid = attrelid and adnum = attnum
		where attrelid = t and attname = 'txid' and attnotnull and pg_get_expr(adbin, adrelid) = 'pg_current_xact_id()'),
	exists (select from pg_attribute join pg_constraint on conrelid = attrelid and conkey = array[attnum]
		where attrelid = t and attname = 'id' and contype = 'p' and atttypid in ('int4'::regtype, 'int8'::regtype))
from cast($1::text as regclass) t, pg_current_snapshot() s`

// look checks the table, and finds the oldest transaction that may still add rows.
func (c *cursor) look(ctx context.Context) (quoted string, xmin int64, err error) {
	var oid, xmax int64
	var hasTxid, hasID bool
	err = c.conn.QueryRow(ctx, lookAtTable, c.table).Scan(&quoted, &oid, &xmin, &xmax, &hasTxid, &hasID)
	switch {
	case err != nil:
	case !hasTxid:
		err = errors.New("the table needs the column: txid xid8 not null default pg_current_xact_id()")
	case !hasID:
		err = errors.New("the table needs the column: id bigserial primary key")
	case c.oid != 0 && c.oid != oid, c.txid >= xmax:
		err = errors.New("the table is not the one that was read so far, or was restored: delete the rows that were read, and define a source with another name")
	}
	c.oid = oid
	return quoted, xmin, err
}

// next reads on. held says why further rows, which are committed, must wait.
func (c *cursor) next(ctx context.Context) (records []connectors.Record, held, err error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	table, xmin, err := c.look(ctx)
	if err != nil {
		return nil, nil, err
	}
	rows, err := c.conn.Query(ctx, `
		select txid::text::int8, id, coalesce(aggregateid::text, ''), coalesce(type::text, ''), case when txid < $3::int8::text::xid8 then payload end
		from `+table+` o where (txid, id) > ($1::int8::text::xid8, $2::int8) order by o.txid, o.id limit 500`, c.txid, c.id, xmin)
	if err != nil {
		return nil, nil, err
	}
	defer rows.Close()
	for size := 0; size < pollBytes && rows.Next(); {
		r := connectors.Record{Stream: outboxStream}
		var txid, id int64
		if err := rows.Scan(&txid, &id, &r.Key, &r.Type, &r.Body); err != nil {
			return nil, nil, err
		}
		if txid >= xmin {
			return records, fmt.Errorf("rows wait until transaction %d has ended: look for it in pg_stat_activity and pg_prepared_xacts", uint32(xmin)), nil
		}
		c.txid, c.id = txid, id
		r.Name, r.Position = fmt.Sprintf("%s id %d", table, id), fmt.Sprintf(positionForm, txid, id, c.oid)
		records, size = append(records, r), size+len(r.Body)
	}
	return records, nil, rows.Err()
}
