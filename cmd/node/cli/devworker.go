package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/apps/manifest"
	"writ/base/credential"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/adminclient/appchange"
	"writ/internal/tools/scaffold"
	nodev1 "writ/proto/writ/node/v1"
)

// devWorker runs the worker of "writ dev", and replaces it when a source file changes.
type devWorker struct {
	argv      []string
	nodes     []readyNode
	std       streams
	renewals  *credential.Token
	sources   devSources
	seen      string // the sources before the latest manifest was written
	previewed []byte // the manifest for the first deploy, if it has been read
	// deployed has the hashes of the latest manifests that this process has deployed.
	deployed []string
	app      string      // the name in the latest manifest
	exited   atomic.Bool // a worker process has ended

	cancel  context.CancelFunc // nil before start
	running sync.WaitGroup
	end     func() // stops the current process, and waits for it
}

// maxUndo is the number of earlier manifests to which "writ dev" always returns.
const maxUndo = 100

// connectWithin is how long "writ dev" waits for its worker before it announces the cluster anyway.
const connectWithin = 30 * time.Second

// start deploys the app, starts its worker, and waits for it. It does nothing if there is no command.
func (w *devWorker) start(ctx context.Context) error {
	if len(w.argv) == 0 {
		return nil
	}
	ctx, w.cancel = context.WithCancel(ctx)
	w.end = func() {}
	if err := w.reload(ctx); err != nil {
		return err
	}
	w.awaitConnected(ctx)
	w.running.Go(func() { w.watch(ctx) })
	return nil
}

// watch reloads the worker whenever the sources have changed, and says when the new one accepts commands.
func (w *devWorker) watch(ctx context.Context) {
	cluster := w.cluster()
	defer cluster.Close()
	starting := false
	for last := w.seen; syncutil.Sleep(ctx, 300*time.Millisecond); {
		now := w.sources.fingerprint()
		switch {
		case now != w.seen && now == last: // reload only once the files have stopped changing
			fmt.Fprintln(w.std.err, "a source file has changed: reloading the worker")
			if err := w.reload(ctx); err == nil {
				starting = true
			} else if ctx.Err() == nil {
				fmt.Fprintf(w.std.err, "the worker was not reloaded: %v\n", err)
			}
		case now == w.seen && starting && w.isConnected(ctx, cluster):
			starting = false
			fmt.Fprintln(w.std.out, "The new worker is ready.")
			w.warnOfOldLibrary(ctx, cluster)
		}
		last = now
	}
}

// isConnected reports whether every node has a worker of the app.
func (w *devWorker) isConnected(ctx context.Context, cluster *adminclient.Cluster) bool {
	all, err := appchange.List(ctx, cluster, &nodev1.ListAppsRequest{})
	workers := slices.Collect(maps.Values(all[w.app].GetCurrentWorkers()))
	return err == nil && len(workers) >= len(w.nodes) && !slices.Contains(workers, 0)
}

// awaitConnected waits until every node has a worker of the app, because a node refuses commands before that.
// It gives up if the worker exits.
func (w *devWorker) awaitConnected(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, connectWithin)
	defer cancel()
	cluster := w.cluster()
	defer cluster.Close()
	for !w.exited.Load() && syncutil.Sleep(ctx, 50*time.Millisecond) {
		if w.isConnected(ctx, cluster) {
			w.warnOfOldLibrary(ctx, cluster)
			return
		}
	}
	fmt.Fprintln(w.std.err, "the worker has not connected yet: its commands are refused until it does")
}

// warnOfOldLibrary warns if the worker's library is older than this binary. A project's copy of the library hides
// an installed package, so an upgrade can otherwise seem to have happened.
func (w *devWorker) warnOfOldLibrary(ctx context.Context, cluster *adminclient.Cluster) {
	all, err := appchange.List(ctx, cluster, &nodev1.ListAppsRequest{Workers: true})
	if err != nil {
		return // the next reload checks again
	}
	for _, worker := range all[w.app].GetWorkers() {
		if version := worker.GetLibraryVersion(); scaffold.IsOlder(version, node.Version) {
			fmt.Fprintf(w.std.err, "warning: the version of the worker's library is %s, so it may lack the fixes of %s: "+
				"run \"writ new --update\" if the project has a copy of the library, or else upgrade its package\n", cmp.Or(version, "unknown"), node.Version)
			return
		}
	}
}

func (w *devWorker) cluster() *adminclient.Cluster {
	return adminclient.NewCluster(adminclient.Config{Addresses: []string{w.nodes[0].GRPC}, Token: os.Getenv("WRIT_TOKEN"), Renewals: w.renewals})
}

func (w *devWorker) stop() {
	if w.cancel != nil {
		w.cancel()
		w.running.Wait()
	}
}

// preview returns the app that start will deploy.
func (w *devWorker) preview(ctx context.Context) (*manifest.App, error) {
	line, err := w.readManifest(ctx)
	if err != nil {
		return nil, err
	}
	w.previewed = line
	return manifest.Parse(line)
}

// urlVariable returns the environment variable by which the worker's command finds the nodes.
func (w *devWorker) urlVariable() string { return "WRIT_URL=http://" + w.nodes[0].HTTP }

// readManifest returns the manifest of the current sources.
func (w *devWorker) readManifest(ctx context.Context) ([]byte, error) {
	if line := w.previewed; line != nil {
		w.previewed = nil
		return line, nil
	}
	w.seen = w.sources.fingerprint()
	line, err := manifestOf(ctx, w.std, w.argv, w.urlVariable())
	// A build's output looks like an edit during the build. Run the command again now, because a later reload
	// would stop the new worker at once, and would rebuild its files while it loads them.
	if now := w.sources.fingerprint(); err == nil && now != w.seen {
		w.seen = now
		return manifestOf(ctx, w.std, w.argv, w.urlVariable())
	}
	return line, err
}

// reload deploys the app and replaces the worker process. If the deploy fails, the old process keeps running.
func (w *devWorker) reload(ctx context.Context) error {
	line, err := w.readManifest(ctx)
	if err != nil {
		return err
	}
	app, err := manifest.Parse(line)
	if err != nil {
		return err
	}
	w.app = app.Name
	cluster := w.cluster()
	defer cluster.Close()
	// Undoing an edit is never refused, even if it would be in production.
	hash := manifest.Hash(line)
	options := appchange.Options{Force: slices.Contains(w.deployed, hash), DefinitionsFollow: true, AcceptsFullRequests: true}
	if err := deployApp(ctx, cluster, w.std, line, options); errors.Is(err, appchange.ErrNameTaken) {
		return fmt.Errorf("%w (for a new cluster, give \"writ dev\" another --dir)", err)
	} else if err != nil {
		return fmt.Errorf("%w (--force is a flag of \"writ deploy\"; to start without the old data, give another --dir)", adminclient.Readable(err))
	}
	w.deployed = append(w.deployed[max(0, len(w.deployed)-maxUndo):], hash)
	w.end() // the two processes must not overlap, because a worker may listen on a port
	fmt.Fprintf(w.std.out, "App %s is deployed. Starting its worker.\n", app.Name)
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	w.end = func() { cancel(); <-ended }
	w.running.Go(func() {
		defer close(ended)
		w.supervise(ctx)
	})
	return nil
}

// supervise runs the worker, and restarts it whenever it exits.
func (w *devWorker) supervise(ctx context.Context) {
	for syncutil.Sleep(ctx, time.Millisecond) {
		cmd := exec.CommandContext(ctx, w.argv[0], w.argv[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), w.urlVariable()), w.std.out, w.std.err
		if w.renewals != nil {
			cmd.Env = append(cmd.Env, "WRIT_TOKEN="+w.renewals.Latest())
		}
		cmd.WaitDelay = 5 * time.Second
		err := system.RunGroup(ctx, cmd)
		w.exited.Store(true)
		if syncutil.Sleep(ctx, time.Second) {
			fmt.Fprintf(w.std.err, "the worker has exited (%v): restarting it\n", err)
		}
	}
}
