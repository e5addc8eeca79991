package cli

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// customerKind keeps a text in its state, in a table, in an index, in its reply and in an event.
func customerKind() entity.Definer {
	k, notes := entity.NewKind[*testingv1.Told]("customer"), entity.Table[*testingv1.Told]("notes")
	entity.Index(k, "text", (*testingv1.Told).GetText)
	entity.Handle(k, func(c *entity.Context, s *testingv1.Told, cmd *testingv1.Told) (*testingv1.Told, error) {
		s.Text = cmd.GetText()
		notes.Put(c, "first", cmd)
		c.Emit(entity.To("customer", "listener"), cmd)
		return cmd, nil
	})
	entity.Handle(k, func(c *entity.Context, _ *testingv1.Told, _ *testingv1.Touch) (*testingv1.Touch, error) {
		c.Delete()
		return &testingv1.Touch{}, nil
	})
	entity.On(k, func(*entity.Context, *testingv1.Told, *testingv1.Told) error { return nil })
	return k
}

// filesWith names the files below a directory that hold a text, also inside compressed backups.
func filesWith(t *testing.T, dir, text string) (names []string) {
	t.Helper()
	unpack, err := zstd.NewReader(nil)
	noError(t, err)
	defer unpack.Close()
	_ = filepath.WalkDir(dir, func(name string, _ fs.DirEntry, _ error) error {
		content, _ := os.ReadFile(name) // a directory, or gone by now
		if strings.HasSuffix(name, ".zst") {
			if content, err = unpack.DecodeAll(content, nil); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if bytes.Contains(content, []byte(text)) {
			names = append(names, strings.TrimPrefix(name, dir))
		}
		return nil
	})
	return names
}

// TestEraseACustomer follows the procedure of docs/operate/security.md on three nodes, and then searches
// their data directories, their logs and the retained backups.
func TestEraseACustomer(t *testing.T) { virtual.Test(t, testEraseACustomer) }

func testEraseACustomer(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "nodes.txt"))
	noError(t, err)
	t.Cleanup(func() { _ = log.Close() })
	secure(t)
	c := startCluster(t, 3, func() []entity.Definer { return []entity.Definer{customerKind()} }, func(cfg *node.Config) {
		cfg.Dir, cfg.Shards = filepath.Join(dir, cfg.ID), 2
		cfg.Window, cfg.RetryHorizon = 5*time.Second, time.Second
		cfg.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	at := towards("--addr", c.Addresses("n1").GRPC)
	erased, kept := rand.Text(), rand.Text() // random, so that compression leaves them as they are
	for id, text := range map[string]string{"7f3a91": erased, "other": kept} {
		at(t, "submit", "--kind", "customer", "--id", id, "--key", "k", "--command", "writ.testing.v1.Told", "--json", `{"text": "`+text+`"}`).says(t, 0)
	}
	backups := filepath.Join(dir, "backups")
	at(t, "backup", "create", "--unencrypted", "--to", backups).says(t, 0)
	awaitSuccess(t, func() error { // one follower may receive the entry later
		found := filesWith(t, dir, erased)
		for _, place := range []string{"/n1/log/", "/n2/log/", "/n3/log/", "/shards/", "/backups/"} {
			if !slices.ContainsFunc(found, func(name string) bool { return strings.Contains(name, place) }) {
				return fmt.Errorf("the search misses the text in %s: %q", place, found)
			}
		}
		return nil
	})

	at(t, "submit", "--kind", "customer", "--id", "7f3a91", "--key", "erase", "--command", "writ.testing.v1.Touch", "--json", "{}").says(t, 0)
	eventually(t, func() bool {
		return strings.Contains(at(t, "outbox", "list", "--entity", "customer/7f3a91").out, "no events are waiting")
	})
	eventually(t, func() bool {
		res := at(t, "entities", "show", "--kind", "customer", "--id", "7f3a91")
		return res.status == 0 && !strings.Contains(res.out, "COMMAND")
	})
	at(t, "cluster", "compact", "--purge-log").says(t, 0, "log of n3: purged")
	at(t, "backup", "create", "--unencrypted", "--to", backups, "--keep", "1").says(t, 0, "2 of 2 shards copied")

	if found := filesWith(t, dir, erased); len(found) > 0 {
		t.Errorf("the customer's text is still in %q", found)
	}
	if len(filesWith(t, backups, kept)) == 0 {
		t.Error("the other customer is not in the backup")
	}
	at(t, "read", "--kind", "customer", "--id", "other").says(t, 0, kept)
	call(t, "backup", "verify", "--from", backups).says(t, 0)
	at(t, "audit").says(t, 0)
}
