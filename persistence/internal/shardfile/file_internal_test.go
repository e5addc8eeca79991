package shardfile

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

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
	f, err := openBolt(path, func(*os.File) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if mapped := reflect.ValueOf(f.db).Elem().FieldByName("datasz").Int(); mapped < 4*size {
		t.Errorf("%d GiB are mapped for a file of %d", mapped>>30, size>>30)
	}
}
