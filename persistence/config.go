package persistence

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"writ/sharding"
)

// Config names a shard's file and says what must be in it.
type Config struct {
	// Path of the shard file.
	Path string
	// Identity: checked against the file at every open.
	ClusterID  string
	Shard      uint32
	Range      sharding.Range
	Epoch      uint64
	Generation uint64
	// GenerationWidth is the log time covered by one generation of idempotency
	// keys. Create fixes it for the shard; Open takes it from the file.
	GenerationWidth time.Duration
	// QuickOpen lets Open check only the heads of a packed file of at least that many bytes.
	// The caller must then run [Store.Scrub]. With 0, every file is checked in full.
	QuickOpen int64
	// FlushInterval lies between two flushes, up to twenty times under load; 1 s if 0.
	// FlushRecords is the number of records after which a flush
	// begins at once; 40,000 if 0.
	FlushInterval time.Duration
	FlushRecords  int
	// FlushBytes is the size of unflushed data at which a flush begins at once. The flush
	// itself holds up to six times as much while it runs. FilterBytes is how much of the
	// filters of idempotency keys stays in memory; the rest is read from the file. CacheBytes is
	// the size of the file above which new outcomes are dropped from the page cache. All three
	// are called often, and may change at any time. Nil: no limit.
	FlushBytes, FilterBytes, CacheBytes func() int64
	// FlushSlot staggers the flushes of a node's stores: a flush begins when a
	// value could be sent, and takes one out when it ends. Nil: no stagger.
	FlushSlot chan struct{}
	// FlushDue is called when a flush begins to wait for its slot. It must return
	// soon. May be nil.
	FlushDue func()
	// Flushing is called when a flush begins to write, and what it returns when
	// the flush has ended. Both must return soon. May be nil.
	Flushing func() (ended func())
	// OnFailure is called once, when the file cannot be written or a read finds it
	// damaged, by whoever finds out. The replica must then be shut down. It must return
	// soon and not call Close.
	OnFailure func(error)
	// Logger is silent if nil.
	Logger *slog.Logger

	// orphan lets a sealed store be read: see [Orphan].
	orphan bool
}

// withDefaults fills what was left open.
func (c Config) withDefaults() Config {
	if c.FlushInterval == 0 {
		c.FlushInterval = time.Second
	}
	if c.FlushRecords == 0 {
		c.FlushRecords = 40_000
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
	if c.OnFailure == nil {
		c.OnFailure = func(error) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Validate names everything that is wrong with the configuration.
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
	if c.FlushInterval < 0 || c.FlushRecords < 0 {
		errs = append(errs, errors.New("flush interval and flush records must not be negative"))
	}
	return errors.Join(errs...)
}
