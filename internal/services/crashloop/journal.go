package crashloop

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"writ/base/syncutil"
	"writ/base/system"
	nodev1 "writ/proto/writ/node/v1"
)

// Journal records which messages are being handled, in a way that survives the death of the process. It is a
// small memory-mapped file, so a write needs no system call, and the kernel keeps the data however the
// process dies. The file is never synced, because a crash of the whole machine is not a handler's fault. All
// methods may be called from any goroutine.
type Journal struct {
	node    string
	path    string
	started time.Time
	meta    Meta
	log     *slog.Logger
	data    []byte
	wake    chan struct{} // tells Run that counts were cleared; it has a buffer of one

	// Take the three locks below in the order of their declaration. Message handlers wait only for mu.
	sharing syncutil.LongMutex // held while counts are sent to the meta group
	saving  sync.Mutex         // held while the file is written
	mu      sync.Mutex

	closed  bool // guarded by j.saving; once set, another process may own the directory
	free    []int
	crashes map[string]*crashCount // crashes per message on this node; only Open increases a count
	unsaved bool
	// cleared holds the messages whose crash count this node has reset. This node's copy of the meta state
	// may still have counts for them, which are ignored.
	cleared map[string]bool
	// shared caches the result of [Journal.others]: the crash counts, by message, that were taken from the
	// meta state. sharedFrom is the meta state from which they were computed.
	shared     map[string]int
	sharedFrom *nodev1.MetaState
}

// crashCount records how often the process has crashed while it handled one message.
type crashCount struct {
	Crashes int `json:"crashes"`
	// Counted is how many of the message's crashes have been recorded in a shard's Raft log, as failed
	// attempts to handle it.
	Counted int       `json:"counted"`
	Last    time.Time `json:"last"`
	// Told is set when the crash count has been sent to the meta group, and is cleared by the next crash.
	//
	// The meta group drops the count when another node handles the message successfully. This node keeps its
	// own count, because its binary or machine may be at fault, and Told keeps it from sending the count
	// again. The JSON name, "done_elsewhere", is narrower than the field's meaning, but must match the files
	// of version 0.1.
	Told bool `json:"done_elsewhere,omitempty"`
}

const (
	journalFile  = "hands"
	crashesFile  = "crashes.json"
	journalSlots = 256
	// The mapped file has one slot for each message that is being handled. A slot's header holds an in-use
	// flag and the length of the message's description, which follows the header.
	slotSize   = 1024
	slotHeader = 8
	// crashRetention is how long a crash is remembered. A node forgets older ones when it starts.
	crashRetention = 24 * time.Hour
)

// Open opens the journal in a node's data directory. It counts and logs a crash for each message that was
// being handled when the previous process ended.
func Open(dir, node string, now time.Time, meta Meta, log *slog.Logger) (*Journal, error) {
	j := &Journal{
		node: node, path: filepath.Join(dir, crashesFile), started: now, meta: meta, log: log, wake: make(chan struct{}, 1),
		crashes: map[string]*crashCount{}, cleared: map[string]bool{}, shared: map[string]int{},
	}
	f, err := os.OpenFile(filepath.Join(dir, journalFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open crash marker: %w", err)
	}
	defer func() { _ = f.Close() }()                  // the mapping stays
	_ = system.SyncAndEvict(f)                        // as in system.DistrustCache
	if _, err := io.Copy(io.Discard, f); err != nil { // in the mapping, this error would kill the process
		log.Warn("the crash marker is unreadable, and is cleared", slog.Any("error", err))
		if _, err := f.WriteAt(make([]byte, journalSlots*slotSize), 0); err != nil {
			return nil, fmt.Errorf("clear the crash marker: %w", err)
		}
	}
	// Allocate real blocks, because writing to a hole in a mapped file kills the process if the disk is full.
	if err := system.Allocate(f, journalSlots*slotSize); err != nil {
		return nil, fmt.Errorf("allocate the crash marker: %w", err)
	}
	if j.data, err = system.Map(f, journalSlots*slotSize); err != nil {
		return nil, fmt.Errorf("the file system of %s cannot map files into memory: put the data directory on a local disk or volume: %w", dir, err)
	}
	j.load()
	for slot := range journalSlots {
		j.free = append(j.free, slot)
		if j.flag(slot).Swap(0) != 0 {
			j.found(j.text(slot))
		}
	}
	j.keep()
	return j, nil
}

func (j *Journal) flag(slot int) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&j.data[slot*slotSize])) // aligned: a slot is 1024 bytes
}

func (j *Journal) text(slot int) string {
	b := j.data[slot*slotSize : (slot+1)*slotSize]
	size := int(b[4]) | int(b[5])<<8
	return strings.ToValidUTF8(string(b[slotHeader:min(slotHeader+size, slotSize)]), "?")
}

// short returns the description of a message, shortened if necessary to fit into a slot of the mapped file.
// It replaces the end of a long description with a hash of the whole.
func short(what string) string {
	const maxText = slotSize - slotHeader
	if len(what) <= maxText {
		return what
	}
	return fmt.Sprintf("%s…%016x", strings.ToValidUTF8(what[:maxText-24], ""), xxhash.Sum64String(what))
}

// Take implements actors.InFlightJournal. It writes the description of a message that is about to be handled
// into a free slot of the file, and returns a function that frees the slot. If more handlers are running than
// there are slots, the excess ones are not recorded.
func (j *Journal) Take(what string) (leave func()) {
	what = short(what)
	j.mu.Lock()
	if len(j.free) == 0 {
		j.mu.Unlock()
		return func() {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.drop(what)
		}
	}
	slot := j.free[len(j.free)-1]
	j.free = j.free[:len(j.free)-1]
	j.mu.Unlock()
	b := j.data[slot*slotSize : (slot+1)*slotSize]
	b[4], b[5] = byte(len(what)), byte(len(what)>>8)
	copy(b[slotHeader:], what)
	j.flag(slot).Store(1)
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.flag(slot).Store(0)
		j.free = append(j.free, slot)
		j.drop(what)
	}
}

// Count implements actors.InFlightJournal.
func (j *Journal) Count(what string) bool {
	j.mu.Lock()
	c := j.crashes[short(what)]
	counts := c != nil && c.Counted < c.Crashes
	if counts {
		c.Counted++
	}
	j.mu.Unlock()
	if counts {
		j.keep()
	}
	return counts
}

// found counts a crash for a message that was being handled when the previous process ended.
func (j *Journal) found(what string) {
	c := j.crashes[what]
	if c == nil {
		c = &crashCount{}
		j.crashes[what] = c
	}
	c.Crashes++
	c.Last, c.Told = j.started, false
	j.log.Warn("the process ended while a handler was running", slog.String("what", what), slog.Int("times", c.Crashes))
}

// Known returns the number of messages that have a crash count on this node.
func (j *Journal) Known() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.crashes)
}

func (j *Journal) load() {
	text, err := os.ReadFile(j.path)
	if err == nil {
		err = json.Unmarshal(text, &j.crashes)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		j.log.Warn("the crash counts cannot be read: counting begins again", slog.Any("error", err))
	}
	if j.crashes == nil {
		j.crashes = map[string]*crashCount{}
	}
	for what, c := range j.crashes {
		if c == nil || j.started.Sub(c.Last) > crashRetention {
			delete(j.crashes, what)
		}
	}
}

// keep writes the counts to the file. It logs a failure instead of returning it, because only crash counts
// can be lost.
func (j *Journal) keep() {
	if err := j.save(); err != nil {
		j.log.Warn("the crash counts cannot be written", slog.Any("error", err))
	}
}

// keepChanges writes the counts if some were cleared since they were written.
func (j *Journal) keepChanges() {
	j.mu.Lock()
	unsaved := j.unsaved
	j.mu.Unlock()
	if unsaved {
		j.keep()
	}
}

// Close writes any unsaved counts, and prevents further writes of the counts file. Handlers that outlive
// their node can still use the journal.
func (j *Journal) Close() {
	j.keepChanges()
	j.saving.Lock()
	defer j.saving.Unlock()
	j.closed = true
	j.unmapIfIdle()
}

// unmapIfIdle releases the mapping, without which Windows cannot delete the data directory. The mapping stays if a
// handler has outlived its node, and may still write to it. Later handlers find no free slot.
func (j *Journal) unmapIfIdle() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.free) == journalSlots {
		_ = system.Unmap(j.data) // fails only for a wrong address
		j.free, j.data = nil, nil
	}
}

func (j *Journal) save() (err error) {
	j.saving.Lock()
	defer j.saving.Unlock()
	if j.closed {
		return nil
	}
	j.mu.Lock()
	text, err := json.MarshalIndent(j.crashes, "", "  ")
	j.unsaved = false
	j.mu.Unlock()
	if err != nil {
		return err
	}
	defer func() {
		if err != nil { // the next change, or Close, tries again
			j.mu.Lock()
			defer j.mu.Unlock()
			j.unsaved = true
		}
	}()
	return system.WriteFileSynced(j.path, text, 0o600)
}
