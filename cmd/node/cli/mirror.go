package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"

	"writ/base/socket"
	"writ/base/syncutil"
	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/mirror"
)

// mirrorCommand keeps the states of entities in PostgreSQL.
type mirrorCommand struct {
	target `embed:""`

	URL     string        `name:"url" type:"word" env:"WRIT_MIRROR_URL" placeholder:"URL" help:"The database, as postgres://USER:PASSWORD@HOST:5432/DATABASE. Other users of the machine can see flags, so give a password in the variable, or in a file that WRIT_MIRROR_URL_FILE names."`
	Schema  string        `default:"mirror" env:"WRIT_MIRROR_SCHEMA" help:"PostgreSQL schema of the tables."`
	Kind    []string      `env:"WRIT_MIRROR_KINDS" help:"Mirror only these kinds. Default: all kinds that the token may read."`
	Once    bool          `help:"Stop when all tables have caught up."`
	Timeout time.Duration `default:"60s" help:"With --once: how long to wait while the cluster or PostgreSQL fails, or for a lock."`
	HTTP    string        `name:"http" type:"word" env:"WRIT_MIRROR_HTTP" placeholder:"HOST:PORT" help:"Serve /metrics, /healthz and /readyz at this address."`
	MaxLag  time.Duration `default:"1m" env:"WRIT_MIRROR_MAX_LAG" help:"Lag above which /readyz fails."`

	logFlags `embed:""`
}

// Validate checks the flags without connecting.
func (c *mirrorCommand) Validate() error {
	switch {
	case c.URL == "":
		return errors.New("name the database with --url, WRIT_MIRROR_URL or WRIT_MIRROR_URL_FILE")
	case c.Timeout <= 0 || c.MaxLag <= 0:
		return errors.New("--timeout and --max-lag must be positive")
	}
	return nil
}

// Run implements the subcommand.
func (c *mirrorCommand) Run(ctx context.Context, std streams) error {
	level := slog.LevelInfo
	if c.Verbose {
		level = slog.LevelDebug
	}
	display := &copyDisplay{out: std.err}
	log := slog.New(c.newHandler(display, level))
	quiet := c.cluster.Config
	quiet.Notices = nil // the mirror logs its own retries
	quiet.KeepTenant = true
	cluster := adminclient.NewCluster(quiet)
	defer cluster.Close()
	m := mirror.New(mirror.Config{
		Cluster: cluster, URL: c.URL, Schema: c.Schema, Kinds: c.Kind, Once: c.Once, Timeout: c.Timeout, MaxLag: c.MaxLag, Logger: log,
	})
	var helpers sync.WaitGroup
	defer helpers.Wait()
	if c.HTTP != "" {
		listener, err := socket.Listen(c.HTTP)
		if err != nil {
			return fmt.Errorf("--http: %w", err)
		}
		server := &http.Server{Handler: m.Handler(), ReadHeaderTimeout: askTimeout, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute}
		defer func() { _ = server.Close() }()
		helpers.Go(func() { _ = server.Serve(listener) }) // it ends with Close
		log.Info("serving metrics and health checks", slog.String("http", listener.Addr().String()))
	}
	showing, stop := context.WithCancel(ctx)
	helpers.Go(func() { display.show(showing, m, log) })
	err := m.Run(ctx)
	stop()
	display.update(false, 0)
	if err != nil || !c.Once {
		return err
	}
	tables, problems := m.Totals()
	_, err = fmt.Fprintf(std.out, "mirrored %s into the schema %s\n", count(tables, "kind"), oneLine(c.Schema))
	if problems > 0 {
		return fmt.Errorf("PostgreSQL lacks values of %s: see the table %s._problems", textutil.Plural(problems, "entity", "entities"), oneLine(c.Schema))
	}
	return err
}

// copyDisplay shows the progress of a mirror's copies. It is also the writer of the log, so that lines do not mix
// with the bar.
type copyDisplay struct {
	out io.Writer
	mu  sync.Mutex
	bar *progressbar.ProgressBar // nil unless a copy is being shown on a terminal
}

func (d *copyDisplay) Write(line []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.bar != nil {
		_ = d.bar.Clear()
	}
	return d.out.Write(line)
}

// show draws a bar on a terminal, and otherwise logs occasional lines, until ctx ends.
func (d *copyDisplay) show(ctx context.Context, m *mirror.Mirror, log *slog.Logger) {
	defer d.update(false, 0)
	var before int64
	for logged := time.Now(); syncutil.Sleep(ctx, 200*time.Millisecond); {
		copying := m.Copying()
		switch {
		case !copying:
			before, logged = m.Copied(), time.Now()
		case !isTerminal(d.out) && time.Since(logged) >= meterEvery:
			logged = time.Now()
			log.Info("copying", slog.Int64("entities", m.Copied()-before))
		}
		d.update(copying && isTerminal(d.out), m.Copied()-before)
	}
}

func (d *copyDisplay) update(visible bool, copied int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case visible:
		if d.bar == nil {
			d.bar = progress(d.out, -1, "entities copied")
		}
		_ = d.bar.Set64(copied)
	case d.bar != nil:
		_ = d.bar.Finish()
		d.bar = nil
	}
}
