package servers

import (
	"bytes"
	"context"
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"
)

// Database is a PostgreSQL server, and the URL of its superuser.
type Database struct{ Addr, URL string }

// RestartableDatabase is a PostgreSQL server that a test can crash and restart.
type RestartableDatabase struct {
	*Database
	// kill ends the server's processes, and relaunch starts them on the same port.
	kill     func()
	relaunch func(said *strings.Builder) (kill func())
}

// Crash ends the server without a checkpoint, so that it must recover when it restarts.
func (d *RestartableDatabase) Crash() { d.kill() }

// Restart starts a server that has crashed.
func (d *RestartableDatabase) Restart(t T) {
	t.Helper()
	var said strings.Builder
	d.kill = d.relaunch(&said)
	if d.kill == nil {
		t.Fatalf("the server did not restart:\n%s", &said)
	}
}

// Postgres starts PostgreSQL. That takes a processor second: let subtests share it.
func Postgres(t T) *Database {
	t.Helper()
	return RestartablePostgres(t).Database
}

// RestartablePostgres is like [Postgres]. The flags, such as "--fsync=on", override the defaults.
func RestartablePostgres(t T, flags ...string) *RestartableDatabase {
	t.Helper()
	bin := filepath.Dir(program(t, "initdb", "install the package postgresql", "/usr/lib/postgresql/*/bin"))
	dir := directory(t)
	owner := unprivileged(t, dir)
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(bin, name), append(args, "-D", "data")...)
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: owner}
		return cmd
	}
	// A superuser can run programs, so other users of the machine must not know the password.
	password := rand.Text()
	must(t, os.WriteFile(filepath.Join(dir, "password"), []byte(password), 0o644))
	if out, err := command("initdb", "--no-sync", "--no-locale", "-E", "UTF8", "-U", User, "-A", "md5", "--pwfile", "password").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v: %s", err, out)
	}
	server := func(port string) *exec.Cmd {
		return command("postgres", append([]string{"-h", "127.0.0.1", "-p", port, "-k", "", "-F", "-c", "shared_buffers=32MB"}, flags...)...)
	}
	const ready = "ready to accept connections"
	addr, kill := startKillable(t, ready, syscall.SIGQUIT, server)
	_, port, _ := net.SplitHostPort(addr)
	return &RestartableDatabase{
		Database: &Database{addr, "postgres://" + User + ":" + password + "@" + addr + "/postgres?sslmode=disable"},
		kill:     kill,
		relaunch: func(said *strings.Builder) func() { return launch(t, ready, syscall.SIGQUIT, server(port), said) },
	}
}

// unprivileged gives a directory to the user nobody, if this is root: PostgreSQL refuses root.
func unprivileged(t T, dir string) *syscall.Credential {
	t.Helper()
	if os.Getuid() != 0 {
		return nil
	}
	nobody, err := user.Lookup("nobody")
	must(t, err)
	uid, _ := strconv.Atoi(nobody.Uid)
	gid, _ := strconv.Atoi(nobody.Gid)
	must(t, os.Chown(dir, uid, gid))
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// Query runs statements, and gives their rows with "|" between the columns.
func (d *Database) Query(t T, sql string) (rows []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startMax)
	defer cancel()
	conn, err := pgconn.Connect(ctx, d.URL)
	must(t, err)
	defer func() { _ = conn.Close(ctx) }()
	results, err := conn.Exec(ctx, sql).ReadAll()
	must(t, err)
	for _, result := range results {
		for _, row := range result.Rows {
			rows = append(rows, string(bytes.Join(row, []byte("|"))))
		}
	}
	return rows
}
