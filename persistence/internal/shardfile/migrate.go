package shardfile

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"writ/base/system"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/lsm"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/oldlayout"
	"writ/persistence/internal/table"
)

// A migration writes about migrationStep bytes at a time, and caches migrationCache bytes of the new file.
const (
	migrationStep  = 4 << 20
	migrationCache = 16 << 20
)

// errOldLayout says that a file must be migrated before it can be opened.
var errOldLayout = errors.New("has an old layout")

// IsOld reports whether a file that is not open needs [Migrate]. It returns false if the file's header cannot be read.
func IsOld(path string) bool {
	meta, err := peek(path)
	if err != nil {
		return false
	}
	_, hasRuns := meta.Others[lsm.CatalogKey]
	return !hasRuns && formatKnown(meta.Header)
}

// Migration holds the optional callbacks of [Migrate]. An error from either ends it.
type Migration struct {
	// Progress is told regularly how many bytes of the old file have been read.
	Progress func(read int64) error
	// BeforeReplace is called when the new file is complete and verified.
	BeforeReplace func() error
}

// Migrate rewrites a file of an old layout, which must not be open, as sorted runs. The new file has the same headers and
// pairs, and so the same log index and state hash. Each replica can therefore be migrated by itself, whatever its log holds.
//
// After an error or a crash, the file is either unchanged or completely migrated. A *CorruptionError always refers to
// the old file. Of the options, Migrate uses Identity, ExtentBytes and PageSize.
func Migrate(path string, options Options, callbacks Migration) error {
	m := &migration{level: memtable.NewLevel(), temp: path + TempSuffix, options: Options{
		Identity: options.Identity, ExtentBytes: options.ExtentBytes, PageSize: options.PageSize,
		CacheBytes: func() int64 { return migrationCache }, PageCacheBytes: func() int64 { return math.MaxInt64 },
		Disk: func(f *os.File) layout.Disk { return system.NewDisk(f) }, DamagedGarbage: func(error) {},
	}}
	m.pause = func() error { return nil }
	if callbacks.Progress != nil {
		m.pause = func() error { return callbacks.Progress(m.total) }
	}
	err := m.rewrite(path)
	if err == nil {
		m.options.Pause = m.pause
		_, err = Verify(m.temp, m.options)
		err = ofNewFile(err)
	}
	if err == nil && callbacks.BeforeReplace != nil {
		err = callbacks.BeforeReplace()
	}
	if err == nil {
		err = system.Rename(m.temp, path)
	}
	if err == nil {
		return system.SyncDir(filepath.Dir(path))
	}
	if m.target != nil {
		_ = system.Remove(m.temp) // the next attempt replaces it
	}
	return err
}

// ofNewFile keeps a failure of the new file from passing for damage to the old one.
func ofNewFile(err error) error {
	_, corrupt := errors.AsType[*CorruptionError](err)
	if _, unread := errors.AsType[*ReadError](err); corrupt || unread {
		return errors.New(err.Error())
	}
	return err
}

// migration reads an old file, and writes its pairs to a new one.
type migration struct {
	pacedDisk
	old   *os.File
	total int64 // the bytes that were read from the old file

	options Options
	temp    string
	target  *File
	level   *memtable.Level // the pairs of the next step
	// failed is the first error of the new file. Damage to the old one may have caused it, so the reading goes on.
	failed error
}

// ReadAt reads the old file.
func (m *migration) ReadAt(b []byte, at int64) (int, error) {
	m.total += int64(len(b))
	if err := m.pace(len(b)); err != nil {
		return 0, err
	}
	return m.old.ReadAt(b, at)
}

// rewrite writes and closes the new file.
func (m *migration) rewrite(path string) (err error) {
	if m.old, err = openChecked(path, noCheck); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, m.old.Close()) }()
	info, err := m.old.Stat()
	if err != nil {
		return err
	}
	if m.target, err = createEmpty(m.temp, m.options, table.NewCache(m.options.CacheBytes)); err != nil {
		return ofNewFile(err)
	}
	defer func() { err = cmp.Or(err, ofNewFile(m.target.Close())) }()
	c, err := check(source{
		path: path, length: info.Size(), pages: m, visitOld: m.visitor,
		verifyRuns: func(*lsm.Catalog, *layout.Meta, *layout.Recount) error {
			return m.stop(fmt.Errorf("%s is migrated already", path))
		},
	}, m.options.Identity)
	if err = m.explain(err); err != nil {
		return err
	}
	m.write(c.meta, layout.Batch{Stats: c.recount.Stats.TakeChanges(true)})
	return m.failed
}

// stop ends the reading with an error that says nothing about the old file.
func (m *migration) stop(err error) error {
	m.stopped = cmp.Or(m.stopped, err)
	return err
}

// visitor returns the function that gets the pairs of the old file.
func (m *migration) visitor(meta *layout.Meta) (oldlayout.Visitor, error) {
	return func(b codec.Bucket, key string, value []byte, hash uint64) {
		m.level.Set(b, key, &memtable.Item{Value: append([]byte{}, value...), Hash: hash})
		if m.level.Bytes() >= migrationStep {
			m.write(meta, layout.Batch{})
		}
	}, nil
}

// write adds the pairs of one step to the new file. It then merges as far as a serving file would have.
func (m *migration) write(meta *layout.Meta, b layout.Batch) {
	b.Level, b.Header, b.Generations, b.Append = m.level, meta.Header, meta.Generations, true
	m.level = memtable.NewLevel()
	if m.failed != nil {
		return
	}
	m.failed = ofNewFile(Guard(m.temp, func() error {
		next, err := m.target.Write(&b)
		for err == nil {
			m.target = next
			switch status := next.Status(); {
			case status.Garbage:
				next, err = next.Sweep()
			case status.Behind && status.MergeBytes > 0:
				if err = m.pause(); err != nil {
					return m.stop(err)
				}
				next, err = next.Merge()
			default:
				return nil
			}
		}
		return err
	}))
	if FromSystem(m.failed) || errors.Is(m.failed, ErrNoSpace) {
		_ = m.stop(m.failed)
	}
}
