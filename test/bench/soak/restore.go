package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"writ/internal/services/backup/restore"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
)

// restoreOptions are the flags of the row restore.
type restoreOptions struct {
	mb      int
	backups string
	prepare bool
}

func (r *restoreOptions) declare() {
	flag.IntVar(&r.mb, "restore-mb", 5000, "approximate size of one replica's data in the row restore")
	flag.StringVar(&r.backups, "restore-backups", "", "directory that keeps the backups of the row restore for later runs (default: a temporary one)")
	flag.BoolVar(&r.prepare, "restore-prepare", false, "only make those backups; the machine need not be quiet")
}

// restoreTimes measures the restore of an encrypted backup, at two sizes.
func restoreTimes(ctx context.Context, o options) (results []result, err error) {
	if o.restore.mb < 1 || o.restore.prepare && o.restore.backups == "" {
		return nil, errors.New("-restore-mb must be at least 1, and -restore-prepare needs -restore-backups")
	}
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	o.memoryMB = 0
	if o.restore.backups == "" {
		if o.restore.backups, err = os.MkdirTemp(o.dir, "writ-soak-backups-"); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(o.restore.backups)) }()
	}
	all := o.restore.mb * 1e6 / storedBytes
	for _, documents := range []int{all / 10, all} {
		b := preparedBackup{filepath.Join(o.restore.backups, fmt.Sprint(documents, "-documents")), documents}
		if err := b.prepare(ctx, o); err != nil {
			return results, fmt.Errorf("prepare the backup: %w", err)
		}
		if o.restore.prepare {
			continue
		}
		figures, err := withNodes(ctx, o, func(nodes []*node) ([]result, error) { return b.restore(ctx, nodes) })
		for _, r := range figures {
			r.name = fmt.Sprintf("%d entities: %s", documents, r.name)
			results = append(results, r)
		}
		if err != nil {
			return results, err
		}
	}
	return results, nil
}

// preparedBackup is a directory with a backup of so many documents, and its key.
type preparedBackup struct {
	dir       string
	documents int
}

func (b preparedBackup) place() string { return filepath.Join(b.dir, "backups") }
func (b preparedBackup) key() string   { return filepath.Join(b.dir, "key") }

// prepare makes the backup, unless an earlier run has. The directory gets its name only when it is complete.
func (b preparedBackup) prepare(ctx context.Context, o options) error {
	if _, err := os.Stat(b.dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	draft := preparedBackup{dir: b.dir + ".unfinished"}
	if err := errors.Join(os.RemoveAll(draft.dir), os.MkdirAll(draft.dir, 0o700)); err != nil {
		return err
	}
	_, err := withNode(ctx, o, func(n *node) ([]result, error) {
		n.env = []string{churnNodeEnv + "=1"}
		if err := n.fillWith(ctx, func(shards int) shardWriter { return writeDocuments(b.documents, shards) }); err != nil {
			return nil, err
		}
		if _, err := n.start(ctx); err != nil {
			return nil, err
		}
		if _, err := n.command(ctx, "backup", "key", draft.key()); err != nil {
			return nil, err
		}
		if _, err := n.command(ctx, "backup", "create", "--addr", n.address(grpcPort), "--to", draft.place(), "--key-file", draft.key(), "--share", "100"); err != nil {
			return nil, err
		}
		return nil, os.Rename(draft.dir, b.dir)
	})
	return err
}

// uncacheDir drops a directory's files from the page cache, so that they are read from the disk, and returns their size.
func uncacheDir(dir string) (size float64, _ error) {
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		size += float64(info.Size())
		return uncache(path)
	})
	return size, err
}

// restore follows docs/operate/disaster-recovery.md, and times each step.
func (b preparedBackup) restore(ctx context.Context, nodes []*node) (results []result, _ error) {
	size, err := uncacheDir(b.place())
	if err != nil {
		return nil, err
	}
	first, began := nodes[0], time.Now()
	last := began
	lap := func(name string) {
		results, last = append(results, result{name: name + ", s", value: time.Since(last).Seconds()}), time.Now()
		log.Print(results[len(results)-1])
	}
	for i, n := range nodes {
		n.id, n.cluster, n.env, n.flags = fmt.Sprint("n", i+1), nodes, []string{churnNodeEnv + "=1"}, []string{"--join", addresses(nodes, gossipPort)}
	}
	out, err := first.command(ctx, "backup", "restore", "--json", "--from", b.place(), "--key-file", b.key(), "--id", first.id, "--dir", first.dataDir())
	if err != nil {
		return nil, err
	}
	results = append(results, result{name: "backup, MB", value: size / 1e6}, result{name: "restored data directory, MB", value: first.diskBytes() / 1e6})
	lap("writ backup restore")
	var starting errgroup.Group
	for _, n := range nodes {
		starting.Go(func() error { _, err := n.start(ctx); return err })
	}
	if err := starting.Wait(); err != nil {
		return results, err
	}
	lap("from their start until three nodes are ready")
	for _, n := range nodes {
		if err := n.awaitReplicas(ctx); err != nil {
			return results, fmt.Errorf("wait for the replicas of %s: %w", n.id, err)
		}
	}
	lap("from then until every shard has three voting replicas")
	results = append(results, result{name: "total of these three, s", value: time.Since(began).Seconds()})
	if _, err := first.command(ctx, "cluster", "resume", "--addr", first.address(grpcPort)); err != nil {
		return results, err
	}
	lap("writ cluster resume")
	if _, err := first.command(ctx, "audit", "--addr", first.address(grpcPort)); err != nil {
		return results, err
	}
	lap("writ audit")
	return results, errors.Join(b.checkReport(out), first.checkDocuments(ctx, b.documents))
}

// checkReport compares the restore's own count of entities and keys with what was written.
func (b preparedBackup) checkReport(output []byte) error {
	var report restore.Report
	if err := json.Unmarshal(output, &report); err != nil {
		return err
	}
	var entities, keys uint64
	for _, s := range report.Shards {
		entities, keys = entities+s.Entities, keys+s.Keys
	}
	if want := uint64(b.documents); entities != want || keys != want || len(report.Damage) > 0 {
		return fmt.Errorf("restored %d entities and %d keys, want %d of each; damage: %q", entities, keys, want, report.Damage)
	}
	return nil
}

// awaitReplicas waits until the node serves a replica of every shard, and each has all nodes as voters.
func (n *node) awaitReplicas(ctx context.Context) error {
	return n.await(ctx, 100*time.Millisecond, func() bool {
		status, err := n.status(ctx)
		return err == nil && adminclient.KnowsShards(status) == nil && !slices.ContainsFunc(status.GetShards(), func(s *nodev1.ShardStatus) bool {
			return !s.GetLocal() || s.GetState() != "serving" || s.GetLeader() == "" || len(s.GetVoters()) != clusterNodes
		})
	})
}

func (n *node) status(ctx context.Context) (*nodev1.StatusResponse, error) {
	conn, err := grpc.NewClient(n.address(grpcPort), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
}

// command runs a subcommand of the node's binary, and returns its output.
func (n *node) command(ctx context.Context, args ...string) ([]byte, error) {
	out, err := process.Run(ctx, process.Command{Args: append([]string{n.writ}, args...), Env: n.env})
	return []byte(out), err
}
