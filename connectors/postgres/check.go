package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"writ/connectors/internal/web"
)

// checkSQL asks whether the server is read-only, and whether the user may create a table in
// the schema $1 or, if that is empty, in the current one.
const checkSQL = `select current_setting('transaction_read_only')::bool,
	coalesce(has_schema_privilege(coalesce(nullif($1, ''), current_schema()), 'create'), false)`

// Check tests that the server accepts writes. It also has the server parse and plan the user's statement and
// the insert into processed_events, without running either.
func (w *writer) Check(ctx context.Context) error {
	w.checkExpiry(ctx)
	held, err := w.acquire(ctx, w.URL, w.secrets)
	if err != nil {
		return err
	}
	defer held.Release()
	conn := held.Conn().PgConn()
	schema, _, qualified := strings.Cut(w.Table, ".")
	if !qualified {
		schema = ""
	}
	server := conn.ExecParams(ctx, checkSQL, [][]byte{append([]byte{}, schema...)}, nil, nil, nil).Read()
	if server.Err != nil {
		return server.Err
	}
	if string(server.Rows[0][0]) == "t" {
		w.reconnect()
		return errors.New(`the server is read-only: "url" must lead to the primary`)
	}
	switch err := plan(ctx, conn, w.mark, nil); {
	case sqlState(err) == undefinedTable && string(server.Rows[0][1]) != "t":
		return fmt.Errorf("table %s does not exist, and the user may not create it: grant CREATE on its schema", w.Table)
	case sqlState(err) == insufficientPrivilege:
		return fmt.Errorf("the user needs SELECT and INSERT on table %s: %w", w.Table, err)
	case err != nil && sqlState(err) != undefinedTable:
		return fmt.Errorf(`table %s does not have the columns that Writ creates; name another in "processed_table": %w`, w.Table, err)
	}
	if err := plan(ctx, conn, w.Statement.sql, w.Statement.types); err != nil {
		return fmt.Errorf(`"statement": %w`, err)
	}
	return nil
}

// sslcertSetting finds the certificate's file in a URL, or among keywords. The driver does not reveal it.
var sslcertSetting = regexp.MustCompile(`[?&]sslcert=([^&]+)|(?:^|\s)sslcert\s*=\s*(?:'([^']*)'|(\S+))`)

// checkExpiry warns of the client certificate. It leaves all errors to the attempt to connect.
func (w *writer) checkExpiry(ctx context.Context) {
	settings, _ := w.URL.Read(w.secrets)
	found := sslcertSetting.FindStringSubmatch(settings)
	if found == nil {
		return
	}
	inURL, _ := url.PathUnescape(found[1])
	file := cmp.Or(inURL, found[2], found[3])
	if text, err := os.ReadFile(file); err == nil {
		web.CheckExpiryOfPEM(ctx, text, w.URL)
	}
}

// plan has the server parse a statement, and uses EXPLAIN to test that the user has permission to run it. It
// ignores all other errors from EXPLAIN, because a valid statement can cause them: EXPLAIN does not accept
// CALL, and plan passes null for every parameter.
func plan(ctx context.Context, conn *pgconn.PgConn, sql string, types []uint32) error {
	parsed, err := conn.Prepare(ctx, "", sql, types)
	if err != nil {
		return err
	}
	nulls := make([][]byte, len(parsed.ParamOIDs))
	if _, err := conn.ExecParams(ctx, "explain "+sql, nulls, parsed.ParamOIDs, nil, nil).Close(); sqlState(err) == insufficientPrivilege {
		return err
	}
	return nil
}
