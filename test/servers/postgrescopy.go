package servers

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// Copy starts a server from a base backup of d, which gets none of d's later commits. A standby
// stays in recovery until "select pg_promote()".
func (d *Database) Copy(t T, standby bool) *Database {
	t.Helper()
	bin := filepath.Dir(program(t, "initdb", "install the package postgresql", "/usr/lib/postgresql/*/bin"))
	dir := directory(t)
	owner := unprivileged(t, dir)
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(bin, name), append(args, "-D", "data")...)
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: owner}
		return cmd
	}
	if out, err := command("pg_basebackup", "--no-sync", "--no-manifest", "-c", "fast", "-X", "fetch", "-d", d.URL).CombinedOutput(); err != nil {
		t.Fatalf("pg_basebackup: %v: %s", err, out)
	}
	if standby {
		must(t, os.WriteFile(filepath.Join(dir, "data", "standby.signal"), nil, 0o666))
		if owner != nil {
			must(t, os.Chown(filepath.Join(dir, "data", "standby.signal"), int(owner.Uid), int(owner.Gid)))
		}
	}
	ready := map[bool]string{false: "ready to accept connections", true: "ready to accept read-only connections"}[standby]
	return d.at(start(t, ready, syscall.SIGQUIT, func(port string) *exec.Cmd {
		return command("postgres", "-h", "127.0.0.1", "-p", port, "-k", "", "-F", "-c", "shared_buffers=32MB")
	}))
}

func (d *Database) at(addr string) *Database {
	return &Database{Addr: addr, URL: strings.Replace(d.URL, d.Addr, addr, 1)}
}

// PgBouncer starts PgBouncer in front of d, in transaction mode with one server connection.
func (d *Database) PgBouncer(t T) *Database {
	t.Helper()
	bin, dir := program(t, "pgbouncer", "install the package pgbouncer", "/usr/sbin"), directory(t)
	owner := unprivileged(t, dir)
	parsed, err := url.Parse(d.URL)
	must(t, err)
	password, _ := parsed.User.Password()
	host, target, _ := net.SplitHostPort(d.Addr)
	must(t, os.WriteFile(filepath.Join(dir, "users"), fmt.Appendf(nil, "%q %q\n", User, password), 0o644))
	return d.at(start(t, "process up", syscall.SIGQUIT, func(port string) *exec.Cmd {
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
		cmd := exec.Command(bin, "pgbouncer.ini")
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: owner}
		return cmd
	}))
}
