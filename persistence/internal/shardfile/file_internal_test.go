package shardfile

import (
	"bytes"
	"errors"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	bolt "go.etcd.io/bbolt"

	"writ/base/system"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/layout"
	recordv1 "writ/proto/writ/record/v1"
)

func testOptions() Options {
	return Options{CacheBytes: func() int64 { return 0 }, Disk: func(f *os.File) layout.Disk { return system.NewDisk(f) }}
}

// Whenever a file outgrows its map, a long read holds all commands up.
func TestLargeFileHasRoomInItsMap(t *testing.T) {
	t.Parallel()
	if system.MapExtendsFile || system.FreeAddressSpace() < math.MaxInt64 {
		t.Skip("SKIP: this system gives files small maps")
	}
	const size = 17 << 30 // a hole: it takes no disk
	path := filepath.Join(t.TempDir(), "shard.db")
	if err := errors.Join(Create(path, &recordv1.ShardMeta{}, testOptions()), os.Truncate(path, size)); err != nil {
		t.Fatal(err)
	}
	f, err := openBolt(path, testOptions(), noCheck)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if mapped := reflect.ValueOf(f.DB()).Elem().FieldByName("datasz").Int(); mapped < 4*size {
		t.Errorf("%d GiB are mapped for a file of %d", mapped>>30, size>>30)
	}
}

func TestMapsFitIntoTheAddressSpace(t *testing.T) {
	t.Parallel()
	const gib, files = int64(1) << 30, 64
	for _, space := range []int64{8 * gib, 100 * gib, 256 * gib, 512 * gib, 1024 * gib} {
		free := space
		for range files {
			free -= int64(mapWithin(0, free))
		}
		if free < space/2 {
			t.Errorf("of %d GiB, %d files leave %d", space/gib, files, free/gib)
		}
	}
	for _, free := range []int64{4096 * gib, math.MaxInt64} {
		if size := mapWithin(0, free); size != largeMapSize {
			t.Errorf("with %d GiB free, the map has %d bytes", free/gib, size)
		}
	}
}

// A throwaway file begins with the bytes that bbolt would have written.
func TestEmptyFileIsBolts(t *testing.T) {
	t.Parallel()
	for _, pageSize := range []int{4 << 10, 16 << 10} {
		path := filepath.Join(t.TempDir(), "shard.db")
		db, err := bolt.Open(path, fileMode, &bolt.Options{PageSize: pageSize})
		if err != nil {
			t.Fatal(err)
		}
		err = db.Close()
		content, readErr := os.ReadFile(path)
		if err = errors.Join(err, readErr); err != nil || !bytes.HasPrefix(content, boltcheck.EmptyFile(pageSize)) {
			t.Errorf("with pages of %d bytes, the files differ: %v", pageSize, err)
		}
	}
}

func TestTrimRemovesOnlyWhatAMapHasAdded(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "shard.db")
	err := Create(path, &recordv1.ShardMeta{Shard: 7}, testOptions())
	before, readErr := os.ReadFile(path)
	if err := errors.Join(err, readErr, os.Truncate(path, smallMapSize), trim(path)); err != nil {
		t.Fatal(err)
	}
	after, readErr := os.ReadFile(path)
	header, err := Peek(path)
	if err = errors.Join(err, readErr); err != nil || header.GetShard() != 7 || !bytes.HasPrefix(before, after) {
		t.Errorf("%d bytes have become %d: %v", len(before), len(after), err)
	}
}
