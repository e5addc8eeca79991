package persistence

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"time"

	"writ/base/fault"
	"writ/base/system"
	"writ/persistence/internal/layout"
	"writ/sharding"
)

// Config names a shard's file and its expected identity, and tunes the store.
type Config struct {
	// Path is the path of the shard file.
	Path string
	// The next five fields are the replica's identity. Open compares them with the file's header.
	ClusterID  string
	Shard      uint32
	Range      sharding.Range
	Epoch      uint64
	Generation uint64
	// GenerationWidth is the length, in log time, of the intervals by which idempotency keys are grouped.
	// Keys that expire in the same interval form a generation, and are deleted together. Create stores the
	// width in the file, and Open ignores this field.
	GenerationWidth time.Duration
	// QuickOpen is a file size in bytes. For a file of at least that size, Open checks only the headers, the list of
	// runs and the free pages, and the caller must run [Store.Scrub] to check the rest. With 0, every file is
	// checked in full.
	QuickOpen int64
	// TestWrite makes Open also check that the file can be written.
	TestWrite bool
	// Throwaway turns the syncs of Create and of all flushes off. It is only for the test kits, which never open a file
	// again.
	Throwaway bool
	// FlushInterval is how often a flush is considered, 1 s by default. It may be postponed by
	// up to sixty intervals. FlushRecords is the number of unflushed records at which a flush begins at
	// once, 40,000 by default.
	FlushInterval time.Duration
	FlushRecords  int
	// Stores returns the number of stores on the node, which is at least 1. It may be nil.
	Stores func() int
	// FlushBytes is the size of unflushed data at which a flush begins at once.
	//
	// FilterBytes limits the memory for the file's filters and indexes, and a few of its blocks. What does not fit is
	// read from the file.
	//
	// CacheBytes is the size of the shard file above which the store drops newly written command outcomes
	// from the operating system's page cache, so that they do not displace entities.
	//
	// All three functions are called often, and their results may change at any time. Nil means no limit.
	FlushBytes, FilterBytes, CacheBytes func() int64
	// ExtentBytes is the size of the pieces in which sorted runs are written, 2 MiB by default. Tests set a few kilobytes,
	// so that the store merges all the time.
	ExtentBytes int
	// FlushSlot is a semaphore that limits the concurrent flushes of a node's stores. A flush sends a value
	// before it begins, and receives one when it ends. Nil means no limit.
	FlushSlot chan struct{}
	// MergeSlot is like FlushSlot, for each step of a merge.
	MergeSlot chan struct{}
	// Merging is like Flushing, for each step of a merge.
	Merging func() (ended func())
	// Pace, if not nil, returns the Pause for one call of [Store.Recount].
	Pace func() Pause
	// Yield is like Pace, for work that somebody waits for: [Store.Audit], [Store.CopyFile] and [Verify].
	Yield func() Pause
	// CacheMiss, if not nil, is called when a lookup or a short scan must wait for the disk. It must not block.
	CacheMiss func()
	// ReadTook, if not nil, is told the time of each read of the file, except those of long scans. It must not block.
	ReadTook func(time.Duration)
	// FlushDue, if not nil, is called when a flush is due, before the flush waits for the FlushSlot
	// semaphore. It must not block.
	FlushDue func()
	// Flushing, if not nil, is called when a flush begins to write. The function that it returns is called
	// when the write has ended. Neither may block.
	Flushing func() (ended func())
	// OnFailure is called once if the file cannot be read or written, or is found to be corrupt, from the goroutine
	// that noticed. The caller must then shut the replica down. OnFailure must not block or call Close.
	OnFailure func(error)
	// Logger receives the store's log messages. If it is nil, they are discarded.
	Logger *slog.Logger

	// orphan allows the store to serve reads even after a split has sealed it. See [Orphan].
	orphan bool
	// disk returns the reader for an open shard file. Tests replace it.
	disk func(*os.File) layout.Disk
	// pageSize and mapSize are 0 except in tests. See shardfile.Options.
	pageSize, mapSize int
	// closesFirst says that both files must be closed before one can replace the other. Windows needs that.
	closesFirst bool
}

const (
	defaultFlushRecords = 40_000
	defaultExtentBytes  = 2 << 20
	// faultyExtentBytes replaces defaultExtentBytes in a binary with fault points, so that its crashes strike merges.
	faultyExtentBytes = 32 << 10
)

// withDefaults fills in the fields that are not set.
func (c Config) withDefaults() Config {
	if c.FlushInterval == 0 {
		c.FlushInterval = time.Second
	}
	if c.FlushRecords == 0 {
		c.FlushRecords = defaultFlushRecords
	}
	if c.ExtentBytes == 0 && fault.Enabled {
		c.ExtentBytes = faultyExtentBytes
	}
	if c.ExtentBytes == 0 {
		c.ExtentBytes = defaultExtentBytes
	}
	if c.Stores == nil {
		c.Stores = func() int { return 1 }
	}
	unlimited := func() int64 { return math.MaxInt64 }
	if c.FlushBytes == nil {
		c.FlushBytes = unlimited
	}
	if c.FilterBytes == nil {
		c.FilterBytes = unlimited
	}
	if c.CacheBytes == nil {
		c.CacheBytes = unlimited
	}
	if c.FlushDue == nil {
		c.FlushDue = func() {}
	}
	if c.Flushing == nil {
		c.Flushing = func() func() { return func() {} }
	}
	if c.MergeSlot == nil {
		c.MergeSlot = make(chan struct{}, 1)
	}
	if c.Merging == nil {
		c.Merging = func() func() { return func() {} }
	}
	if c.Pace == nil {
		c.Pace = noPauses
	}
	if c.Yield == nil {
		c.Yield = noPauses
	}
	if c.CacheMiss == nil {
		c.CacheMiss = func() {}
	}
	if c.disk == nil {
		c.disk = func(f *os.File) layout.Disk { return system.NewDisk(f) }
	}
	c.closesFirst = c.closesFirst || !system.RenamesOpenFiles
	if c.OnFailure == nil {
		c.OnFailure = func(error) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Validate returns an error that lists every invalid field.
func (c Config) Validate() error {
	var errs []error
	if c.Path == "" {
		errs = append(errs, errors.New("path is empty"))
	}
	if c.ClusterID == "" {
		errs = append(errs, errors.New("cluster id is empty"))
	}
	if c.Range.First > c.Range.Last {
		errs = append(errs, fmt.Errorf("range %v is empty", c.Range))
	}
	if c.Epoch == 0 {
		errs = append(errs, errors.New("epochs start at 1"))
	}
	if c.Generation == 0 {
		errs = append(errs, errors.New("replica generations start at 1"))
	}
	if c.GenerationWidth < 0 {
		errs = append(errs, errors.New("generation width is negative"))
	}
	if c.FlushInterval < 0 || c.FlushRecords < 0 || c.ExtentBytes < 0 {
		errs = append(errs, errors.New("flush interval, flush records and extent size must not be negative"))
	}
	return errors.Join(errs...)
}

func noPauses() Pause { return func() error { return nil } }
