package connectors_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"writ/base/testutil"
	"writ/internal/services/backup/objectstore"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/servers"
)

func openBucket(t *testing.T, addr, place, secret string) objectstore.Store {
	t.Helper()
	env := map[string]string{"AWS_ENDPOINT_URL": "http://" + addr, "AWS_ACCESS_KEY_ID": servers.User, "AWS_SECRET_ACCESS_KEY": secret}
	store, err := objectstore.Open("s3://"+place, func(name string) string { return env[name] }, nil)
	must(t, err)
	return store
}

// The first deposit is in the backup, and the second only in the archived log.
func TestRestoreFromS3(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts MinIO and nodes")
	}
	bucket, binary := servers.MinIO(t, "backups"), processtest.Binary(t)
	addrs, err := processtest.Ports(t).TakeAddrs(process.AddrsPerNode)
	must(t, err)
	node := process.Layout("s3", t.TempDir(), addrs)[0]
	writ := func(args ...string) process.Command {
		return process.Command{Args: append([]string{binary}, args...), Env: []string{
			"WRIT_ADDR=" + node.GRPC, "WRIT_BACKUPS=s3://backups/shop",
			"AWS_ENDPOINT_URL=http://" + bucket, "AWS_ACCESS_KEY_ID=" + servers.User, "AWS_SECRET_ACCESS_KEY=" + servers.Password,
		}}
	}
	serve := func() *process.Process {
		p := processtest.Start(t, writ(node.Args("--init", "--shards", "2")...))
		must(t, testutil.Poll(within(t), "the node", node.Ready))
		return p
	}
	deposit := func(id string) string {
		return processtest.Run(t, writ("submit", "--json", "--kind", "account", "--id", id, "--key", "k", "--command", "Deposit", "--data", `{"amount_minor": 5, "currency": "EUR"}`))
	}
	awaitArchived := func(keys int) {
		must(t, testutil.Poll(within(t), "the archive", func(ctx context.Context) error {
			out, err := process.Run(ctx, writ("backup", "verify"))
			if err == nil && !strings.Contains(out, fmt.Sprintf("keys: %d,", keys)) {
				err = errors.New(out)
			}
			return err
		}))
	}

	lost := serve()
	deposit("a")
	archiving := processtest.Start(t, writ("backup", "run", "--unencrypted", "--schedule", "1h", "--log-every", "1s"))
	awaitArchived(1)
	deposit("b")
	awaitArchived(2)
	archiving.Stop(syscall.SIGKILL, testutil.WaitTimeout)
	lost.Stop(syscall.SIGKILL, testutil.WaitTimeout)

	node.Dir = filepath.Join(t.TempDir(), "restored")
	processtest.Run(t, writ("backup", "restore", "--id", node.ID, "--dir", node.Dir))
	serve()
	says(t, deposit("a"), `"replayed": true`)
	says(t, deposit("b"), `"replayed": true`)
}

// What backups need of a bucket: files of several parts, and lists of several pages.
func TestBucketOfBackups(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts MinIO")
	}
	const place = "backups/a b+c/ü/"
	addr := servers.MinIO(t, "backups")
	store, ctx := openBucket(t, addr, place, servers.Password), t.Context()
	content := make([]byte, 32<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	put := func(name string, size int, failure error) error {
		return store.Put(ctx, name, func(w io.Writer) error {
			_, err := w.Write(content[:size])
			return cmp.Or(err, failure)
		})
	}
	for _, size := range []int{1, 16<<20 + 1, len(content)} {
		if err := put("x/file", size, nil); err != nil {
			t.Fatal(err)
		}
		r, err := store.Get(ctx, "x/file")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, content[:size]) {
			t.Fatalf("%d bytes of %d came back: %v", len(got), size, err)
		}
	}
	if err := put("x/half", 17<<20, io.ErrClosedPipe); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("a file that breaks off: %v", err)
	}
	for i := range 1001 {
		must(t, put(fmt.Sprint("x/", i), 1, nil))
	}
	if err := cmp.Or(store.Remove(ctx, "x/file"), store.Remove(ctx, "x/never")); err != nil {
		t.Error(err)
	}
	if _, err := store.Get(ctx, "x/half"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	if all, err := store.List(ctx); len(all) != 1001 || all[0].Name != "x/0" || all[0].Size != 1 || all[0].Modified.IsZero() {
		t.Errorf("%d files are listed: %v", len(all), err)
	}
	if _, err := openBucket(t, addr, place, "wrong").List(ctx); !strings.Contains(fmt.Sprint(err), "SignatureDoesNotMatch") {
		t.Errorf("with a wrong key: %v", err)
	}
}
