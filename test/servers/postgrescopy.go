package servers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"writ/internal/tools/process"
)

// Copy starts a server from a base backup of d, which gets none of d's later commits. A standby
// stays in recovery until "select pg_promote()".
func (d *Database) Copy(t T, standby bool) *Database {
	t.Helper()
	dir, port, ready := directory(t), freePort(t), "ready to accept connections"
	_, err := process.Run(context.Background(), postgresTool(t, dir, "pg_basebackup", "--no-sync", "--no-manifest", "-c", "fast", "-X", "fetch", "-d", d.URL))
	must(t, err)
	if standby {
		signal := filepath.Join(dir, "data", "standby.signal")
		must(t, errors.Join(os.WriteFile(signal, nil, 0o600), os.Chmod(signal, 0o666))) // the server may be another user
		ready = "ready to accept read-only connections"
	}
	start(t, ready, syscall.SIGQUIT, postgresServer(t, dir, port))
	return d.at(port)
}

func (d *Database) at(port string) *Database {
	addr := "127.0.0.1:" + port
	return &Database{Addr: addr, URL: strings.Replace(d.URL, d.Addr, addr, 1)}
}

// PgBouncer starts PgBouncer in front of d, in transaction mode with one server connection.
func (d *Database) PgBouncer(t T) *Database {
	t.Helper()
	bin, dir, port := program(t, "pgbouncer", "install the package pgbouncer", "/usr/sbin"), directory(t), freePort(t)
	parsed, err := url.Parse(d.URL)
	must(t, err)
	password, _ := parsed.User.Password()
	host, target, _ := net.SplitHostPort(d.Addr)
	must(t, os.WriteFile(filepath.Join(dir, "users"), fmt.Appendf(nil, "%q %q\n", User, password), 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "pgbouncer.ini"), fmt.Appendf(nil, `[databases]
postgres = host=%s port=%s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = md5
auth_file = users
pool_mode = transaction
default_pool_size = 1
`, host, target, port), 0o644))
	start(t, "process up", syscall.SIGQUIT, process.Command{Args: []string{bin, "pgbouncer.ini"}, Dir: dir, Unprivileged: true})
	return d.at(port)
}
