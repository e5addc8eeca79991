// Package worker runs kinds that are written in Go outside the nodes, so that they can be deployed without
// restarting the cluster:
//
//	func main() { worker.Main(worker.App{Name: "shop.v1", Kinds: shop.Kinds()}) }
//
// A kind is defined in the same way for a worker as for a node. However, a worker cannot run entity.Upgrade,
// projections or entity.Index. For an index, use entity.IndexField instead.
package worker

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/manifest"
	"writ/actors/entity"
	"writ/base/credential"
	"writ/base/model"
)

// App is a set of kinds that are deployed together.
type App struct {
	// Name identifies the app in the cluster. It is usually the protobuf package of its messages.
	Name  string
	Kinds []entity.Definer
	// EmitsTo lists the kinds and sinks to which the app sends events. The app's own kinds, and the sinks
	// that they declare, need not be listed.
	EmitsTo []string
	// Messages adds proto files to the app's manifest, which already has the files of the message types that
	// the kinds declare. If a handler uses a type from any other file, such as an event for another app, list
	// that type here. One message per file is enough.
	Messages []proto.Message
	// Functions holds a function for each request to a sink whose connector is "worker".
	Functions []SinkFunction
	// Strict has no effect, because every app is strict.
	Strict bool
}

// Manifest describes the app in one line of JSON. "writ deploy" stores this description in the cluster.
func (a App) Manifest() ([]byte, error) {
	line, err := manifest.Describe(a.Name, a.Kinds, a.EmitsTo, a.Messages...)
	if err != nil {
		return nil, err
	}
	return line, a.checkFunctions(line)
}

// Config says how a worker reaches the cluster.
type Config struct {
	// URLs are addresses of the HTTP API, such as "http://10.0.0.1:7401". The worker learns of the other nodes
	// from these.
	URLs []string
	// Token must have the permission "work", if the cluster has tokens.
	Token string
	// TokenFile takes the place of Token. The worker reads the file every second, and passes a new token to the nodes
	// without reconnecting. It keeps the last good token if the file is a pipe, empty or gone.
	TokenFile string
	// GetToken takes the place of Token. It is called every second, one call at a time, so it should cache its token, and
	// replace it well before it expires. While it fails or is slow, the worker keeps the last good token.
	GetToken func(context.Context) (string, error)
	// TLS is used for https. If it is nil, the system's certificate authorities are trusted.
	TLS *tls.Config
	// GetTLS takes the place of TLS, and is called for each new connection. With client.TLSFromFiles, the worker follows a
	// rotation of its certificates.
	GetTLS func() *tls.Config
	// Insecure allows sending the token beyond loopback without verified TLS, for example if a service mesh adds TLS.
	Insecure bool
	// Name identifies the worker to operators. The default is the host's name and the process id.
	Name string
	// Logger defaults to slog.Default().
	Logger *slog.Logger
	// OnReady is told whenever the worker becomes ready or stops being ready. A worker is ready while it is
	// connected to all live nodes, and its manifest is the current one. OnReady may be nil, and must not block.
	OnReady func(ready bool)
}

// ErrStuck is returned by [Run] if a handler does not return. Its goroutine cannot be stopped, so the process
// should exit.
var ErrStuck = errors.New("a handler has not returned within five seconds")

// Run connects to all nodes and handles their tasks. It reconnects after every failure. When ctx ends, it
// finishes the tasks and sink functions that it has been given, and returns nil. If no node takes their results, it
// keeps trying until 40 seconds after that, and then logs their keys.
func Run(ctx context.Context, cfg Config, app App) error {
	line, err := app.Manifest()
	if err != nil {
		return err
	}
	registry, err := model.NewRegistry(app.Kinds...)
	if err != nil {
		return err
	}
	host, _ := os.Hostname() // the process id alone is a valid name
	cfg.Name, cfg.Logger = cmp.Or(cfg.Name, fmt.Sprintf("%s-%d", host, os.Getpid())), cmp.Or(cfg.Logger, slog.Default())
	return run(ctx, cfg, app, registry, manifest.Hash(line))
}

// writeManifest writes the manifest to the file that "writ deploy" has named. If that is not possible, as in a
// container, it prints the manifest.
func writeManifest(app App) error {
	line, err := app.Manifest()
	if err != nil {
		return err
	}
	line = append(line, '\n')
	if os.WriteFile(os.Getenv(manifest.FileEnv), line, 0o600) != nil { //nolint:gosec // the caller chooses the path
		_, err = os.Stdout.Write(line)
	}
	return err
}

// Main is the main function of a worker. When "writ deploy" starts the binary, Main prints the app's
// manifest. Otherwise it runs until SIGINT or SIGTERM. It reads its settings from the environment variables
// WRIT_URL (a comma-separated list), WRIT_WORKER_TOKEN_FILE or else WRIT_TOKEN, WRIT_CA, WRIT_INSECURE and
// WRIT_READY_ADDR.
func Main(app App) {
	if err := runMain(app); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

func runMain(app App) error {
	if os.Getenv(manifest.PrintEnv) != "" {
		return writeManifest(app)
	}
	cfg := Config{URLs: strings.Split(cmp.Or(os.Getenv("WRIT_URL"), defaultURL), ","), TokenFile: os.Getenv("WRIT_WORKER_TOKEN_FILE")}
	if cfg.TokenFile == "" {
		cfg.Token = os.Getenv("WRIT_TOKEN")
	}
	cfg.Insecure, _ = strconv.ParseBool(os.Getenv("WRIT_INSECURE")) // anything but true is false
	if file := os.Getenv("WRIT_CA"); file != "" {
		var err error
		if cfg.GetTLS, err = credential.FollowTLS(file, "", "", slog.Default()); err != nil {
			return fmt.Errorf("WRIT_CA: %w", err)
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if address := os.Getenv("WRIT_READY_ADDR"); address != "" {
		var err error
		if cfg.OnReady, err = serveReadiness(ctx, address); err != nil {
			return err
		}
	}
	return Run(ctx, cfg, app)
}

// defaultURL is the HTTP API of the first node of "writ dev".
const defaultURL = "http://127.0.0.1:7401"
