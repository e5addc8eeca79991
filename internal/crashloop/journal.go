package crashloop

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"writ/internal/platform/durable"
	"writ/internal/platform/system"
	nodev1 "writ/proto/writ/node/v1"
)

// Journal remembers, beyond the end of the process, what the handlers have in hand.
// It is a small file mapped into memory: a write costs no system call, and the
// kernel keeps it when the process dies, however it dies. Nothing is synced, so it
// knows nothing after the machine has died: then it was not a handler. Its methods may be
// called from any goroutine.
type Journal struct {
	node    string
	path    string
	started time.Time
	meta    Meta
	log     *slog.Logger
	data    []byte
	news    chan struct{} // has room for one: counts were cleared

	// Locks are taken in this order. Handlers wait for the last one alone.
	sharing sync.Mutex // held while the meta group is told
	saving  sync.Mutex // held while the file is written
	mu      sync.Mutex

	closed  bool // under saving: the directory may be another process's
	free    []int
	crashes map[string]*crashCount // this node's own; they rise in Open alone
	unsaved bool
	// cleared are things without a count that the meta group, as applied here, may still have.
	cleared map[string]bool
	// shared are the counts in the state seen that crashes does not have, by thing.
	shared map[string]int
	seen   *nodev1.MetaState
}

// crashCount is how often the process has ended with something in hand.
type crashCount struct {
	Crashes int `json:"crashes"`
	// Counted are the crashes that were counted elsewhere, through the log.
	Counted int       `json:"counted"`
	Last    time.Time `json:"last"`
	// Told: the meta group is not to be told of it before the next crash. If it has no such
	// count, another node has done the thing since. The cause may be this node's program or
	// machine then, so it counts here and nowhere else. Files of version 0.1 mark just those.
	Told bool `json:"done_elsewhere,omitempty"`
}

const (
	journalFile  = "hands"
	crashesFile  = "crashes.json"
	journalSlots = 256
	// A slot is a flag, the length of a text, and the text.
	slotSize   = 1024
	slotHeader = 8
	// crashesKept is how long a crash is remembered. A node forgets older ones when it starts.
	crashesKept = 24 * time.Hour
)

// Open opens the files in a node's directory, counts what was in hand when the
// last process ended, and says so in the log.
func Open(dir, node string, now time.Time, meta Meta, log *slog.Logger) (*Journal, error) {
	h := &Journal{
		node: node, path: filepath.Join(dir, crashesFile), started: now, meta: meta, log: log, news: make(chan struct{}, 1),
		crashes: map[string]*crashCount{}, cleared: map[string]bool{}, shared: map[string]int{},
	}
	f, err := os.OpenFile(filepath.Join(dir, journalFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open crash marker: %w", err)
	}
	// The map stays until the process ends: a handler that outlives its node still
	// writes to it.
	defer func() { _ = f.Close() }()
	if err := f.Truncate(journalSlots * slotSize); err != nil {
		return nil, fmt.Errorf("open crash marker: %w", err)
	}
	// In real blocks: a write into a hole of the map would end the process once the
	// disk is full.
	if err := system.Allocate(f, journalSlots*slotSize); err != nil {
		return nil, fmt.Errorf("allocate the crash marker: %w", err)
	}
	if h.data, err = system.Map(f, journalSlots*slotSize); err != nil {
		return nil, fmt.Errorf("the file system of %s cannot map files into memory: put the data directory on a local disk or volume: %w", dir, err)
	}
	h.load()
	for slot := range journalSlots {
		h.free = append(h.free, slot)
		if h.flag(slot).Swap(0) != 0 {
			h.found(h.text(slot))
		}
	}
	h.keep()
	return h, nil
}

func (h *Journal) flag(slot int) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&h.data[slot*slotSize])) // aligned: a slot is 1024 bytes
}

func (h *Journal) text(slot int) string {
	b := h.data[slot*slotSize : (slot+1)*slotSize]
	size := int(b[4]) | int(b[5])<<8
	return strings.ToValidUTF8(string(b[slotHeader:min(slotHeader+size, slotSize)]), "?")
}

// short is a text that fits into a slot.
func short(what string) string {
	const most = slotSize - slotHeader
	if len(what) <= most {
		return what
	}
	return fmt.Sprintf("%s…%016x", strings.ToValidUTF8(what[:most-24], ""), xxhash.Sum64String(what))
}

// Take implements actors.Hands. If more handlers run than there are slots, some
// are not noted.
func (h *Journal) Take(what string) (leave func()) {
	what = short(what)
	h.mu.Lock()
	if len(h.free) == 0 {
		h.mu.Unlock()
		return func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.drop(what)
		}
	}
	slot := h.free[len(h.free)-1]
	h.free = h.free[:len(h.free)-1]
	h.mu.Unlock()
	b := h.data[slot*slotSize : (slot+1)*slotSize]
	b[4], b[5] = byte(len(what)), byte(len(what)>>8)
	copy(b[slotHeader:], what)
	h.flag(slot).Store(1)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.flag(slot).Store(0)
		h.free = append(h.free, slot)
		h.drop(what)
	}
}

// Count implements actors.Hands.
func (h *Journal) Count(what string) bool {
	h.mu.Lock()
	c := h.crashes[short(what)]
	counts := c != nil && c.Counted < c.Crashes
	if counts {
		c.Counted++
	}
	h.mu.Unlock()
	if counts {
		h.keep()
	}
	return counts
}

// found counts one thing that was in hand.
func (h *Journal) found(what string) {
	c := h.crashes[what]
	if c == nil {
		c = &crashCount{}
		h.crashes[what] = c
	}
	c.Crashes++
	c.Last, c.Told = h.started, false
	h.log.Warn("the process ended while a handler had this in hand", slog.String("what", what), slog.Int("times", c.Crashes))
}

// Known is the number of things that were in hand when a process ended.
func (h *Journal) Known() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.crashes)
}

func (h *Journal) load() {
	text, err := os.ReadFile(h.path)
	if err == nil {
		err = json.Unmarshal(text, &h.crashes)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		h.log.Warn("the crash counts cannot be read: counting begins again", slog.Any("error", err))
	}
	if h.crashes == nil {
		h.crashes = map[string]*crashCount{}
	}
	for what, c := range h.crashes {
		if c == nil || h.started.Sub(c.Last) > crashesKept {
			delete(h.crashes, what)
		}
	}
}

// keep writes the counts. A failure costs no more than a count.
func (h *Journal) keep() {
	if err := h.save(); err != nil {
		h.log.Warn("the crash counts cannot be written", slog.Any("error", err))
	}
}

// keepChanges writes the counts if some were cleared since they were written.
func (h *Journal) keepChanges() {
	h.mu.Lock()
	unsaved := h.unsaved
	h.mu.Unlock()
	if unsaved {
		h.keep()
	}
}

// Close writes what is not written yet, and is the end of writing. Handlers that
// outlive their node still use the rest.
func (h *Journal) Close() {
	h.keepChanges()
	h.saving.Lock()
	defer h.saving.Unlock()
	h.closed = true
}

func (h *Journal) save() (err error) {
	h.saving.Lock()
	defer h.saving.Unlock()
	if h.closed {
		return nil
	}
	h.mu.Lock()
	text, err := json.MarshalIndent(h.crashes, "", "  ")
	h.unsaved = false
	h.mu.Unlock()
	if err != nil {
		return err
	}
	defer func() {
		if err != nil { // the next change, or the stop, tries again
			h.mu.Lock()
			defer h.mu.Unlock()
			h.unsaved = true
		}
	}()
	return durable.WriteFile(h.path, text, 0o600)
}
