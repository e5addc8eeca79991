package servers

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"writ/internal/tools/process"
)

// Standby starts a server that streams from d. If it is synchronous, the commits of d wait for it.
func (d *Database) Standby(t T, synchronous bool) *RestartableDatabase {
	t.Helper()
	dir, port := directory(t), freePort(t)
	_, err := process.Run(context.Background(), postgresTool(t, dir, "pg_basebackup", "--no-sync", "--no-manifest", "-R", "-c", "fast", "-X", "fetch", "-d", d.URL))
	must(t, err)
	standby := &RestartableDatabase{Database: d.at(port), server: postgresServer(t, dir, port)}
	standby.stop = start(t, "ready to accept read-only connections", syscall.SIGQUIT, standby.server)
	state := "async"
	if synchronous {
		state = "sync"
		d.Set(t, "synchronous_standby_names", "*")
	}
	d.Await(t, "select from pg_stat_replication where state = 'streaming' and sync_state = '"+state+"'")
	return standby
}

// Disconnect cuts a standby off from its primary.
func (d *Database) Disconnect(t T) {
	t.Helper()
	d.Set(t, "primary_conninfo", "")
	d.Await(t, "select where not exists (select from pg_stat_activity where backend_type = 'walreceiver')")
}

// Set changes a setting of the server.
func (d *Database) Set(t T, name, value string) {
	t.Helper()
	d.Query(t, "alter system set "+name+" = '"+value+"'")
	d.Query(t, "select pg_reload_conf()")
}

// Await repeats a query until it returns a row.
func (d *Database) Await(t T, query string) {
	t.Helper()
	for end := time.Now().Add(startMax); len(d.Query(t, query)) == 0; <-time.After(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("no row for: %s", query)
		}
	}
}

// Upgrade stops d, and starts a server to which pg_upgrade has moved its data.
func (d *RestartableDatabase) Upgrade(t T) *Database {
	t.Helper()
	dir, port := directory(t), freePort(t)
	password, err := os.ReadFile(filepath.Join(d.server.Dir, "password"))
	must(t, err)
	upgrade := postgresTool(t, dir, "pg_upgrade", "-U", User, "-p", port, "-P", port,
		"-b", filepath.Dir(d.server.Args[0]), "-d", filepath.Join(d.server.Dir, "data"))
	upgrade.Env = []string{"PGPASSWORD=" + string(password)}
	d.Stop(t)
	for _, step := range []process.Command{initDB(t, dir, string(password)), upgrade} {
		_, err := process.Run(context.Background(), step)
		must(t, err)
	}
	start(t, "ready to accept connections", syscall.SIGQUIT, postgresServer(t, dir, port))
	return d.at(port)
}
