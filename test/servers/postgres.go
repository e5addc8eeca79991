package servers

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"writ/internal/tools/process"
)

// Database is a PostgreSQL server, and the URL of its superuser.
type Database struct{ Addr, URL string }

// RestartableDatabase is a PostgreSQL server that a test can crash and restart.
type RestartableDatabase struct {
	*Database
	server process.Command
	stop   func()
}

// Crash ends the server without a checkpoint, so that it must recover when it restarts.
func (d *RestartableDatabase) Crash() { d.stop() }

// Stop shuts the server down in order.
func (d *RestartableDatabase) Stop(t T) {
	t.Helper()
	_, err := process.Run(context.Background(), postgresTool(t, d.server.Dir, "pg_ctl", "stop"))
	must(t, err)
}

// Restart starts a server that has crashed or stopped.
func (d *RestartableDatabase) Restart(t T) {
	t.Helper()
	d.stop = start(t, "ready to accept connections", syscall.SIGQUIT, d.server)
}

// Postgres starts PostgreSQL. That takes a processor second: let subtests share it.
// The variable WRIT_POSTGRES_BIN can name the directory of its programs.
func Postgres(t T) *Database {
	t.Helper()
	return RestartablePostgres(t).Database
}

// RestartablePostgres is like [Postgres]. The flags, such as "--fsync=on", override the defaults.
func RestartablePostgres(t T, flags ...string) *RestartableDatabase {
	t.Helper()
	dir, port := directory(t), freePort(t)
	// A superuser can run programs, so other users of the machine must not know the password.
	password := rand.Text()
	_, err := process.Run(context.Background(), initDB(t, dir, password))
	must(t, err)
	addr := "127.0.0.1:" + port
	d := &RestartableDatabase{
		Database: &Database{addr, "postgres://" + User + ":" + password + "@" + addr + "/postgres?sslmode=disable"},
		server:   postgresServer(t, dir, port, flags...),
	}
	d.Restart(t)
	return d
}

// initDB stores the superuser's password in dir, and returns the command that creates the data there.
func initDB(t T, dir, password string) process.Command {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(dir, "password"), []byte(password), 0o644))
	return postgresTool(t, dir, "initdb", "--no-sync", "--no-locale", "-E", "UTF8", "-U", User, "-A", "md5", "--pwfile", "password")
}

// postgresTool returns a command of PostgreSQL for the data in dir.
func postgresTool(t T, dir, name string, args ...string) process.Command {
	t.Helper()
	bin := filepath.Dir(program(t, "initdb", "install the package postgresql", cmp.Or(os.Getenv("WRIT_POSTGRES_BIN"), "/usr/lib/postgresql/*/bin")))
	return process.Command{Args: append([]string{filepath.Join(bin, name), "-D", "data"}, args...), Dir: dir, Unprivileged: true}
}

func postgresServer(t T, dir, port string, flags ...string) process.Command {
	t.Helper()
	return postgresTool(t, dir, "postgres", append([]string{"-h", "127.0.0.1", "-p", port, "-k", "", "-F", "-c", "shared_buffers=32MB"}, flags...)...)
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
