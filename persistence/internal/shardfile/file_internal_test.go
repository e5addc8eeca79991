package shardfile

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"writ/internal/base/platform/system"
	"writ/persistence/internal/layout"
	recordv1 "writ/proto/writ/record/v1"
)

// Whenever a file outgrows its map, a long read holds all commands up.
func TestLargeFileHasRoomInItsMap(t *testing.T) {
	t.Parallel()
	const size = 17 << 30 // a hole: it takes no disk
	path := filepath.Join(t.TempDir(), "shard.db")
	if err := errors.Join(Create(path, &recordv1.ShardMeta{}), os.Truncate(path, size)); err != nil {
		t.Fatal(err)
	}
	f, err := openBolt(path, Options{Disk: func(f *os.File) layout.Disk { return system.NewDisk(f) }}, func(*os.File) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if mapped := reflect.ValueOf(f.DB()).Elem().FieldByName("datasz").Int(); mapped < 4*size {
		t.Errorf("%d GiB are mapped for a file of %d", mapped>>30, size>>30)
	}
}
