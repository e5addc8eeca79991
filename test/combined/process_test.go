package combined

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	_ "unsafe" // for go:linkname

	"google.golang.org/protobuf/proto"

	points "writ/base/fault"
	"writ/base/socket"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// This file simulates the processes, disks and links of the machines. A goroutine runs until it blocks, so
// nothing here needs a lock. Package overlay connects the next four variables to Go and to the product.

//go:linkname simulation runtime.simulation
var simulation struct {
	_         bool   // whether childVariable is set
	_         uint32 // the least size of a new stack
	random    uint64
	channels  uintptr          // numbers the channels, unless it is 0
	current   func() **process // the calling goroutine's process, which is nil outside the nodes
	awaitThaw func()           // blocks while the calling goroutine's process is frozen
	thaw      func(*process)
	runOthers func() // returns when no other goroutine can run, and makes the scheduler forget how many it has run
}

//go:linkname diskHooks syscall.diskHooks
var diskHooks struct {
	write  func(fd int, offset int64, size int) // the offset is -1 for the file's position
	sync   func(fd int)
	unlink func(path string)              // precedes a rename or a removal
	fails  func(fd int, writes bool) bool // decides whether a read, a write or a sync returns an I/O error
}

//go:linkname sentBatch
var sentBatch func(*route.Router, *nodev1.DeliverBatchRequest)

//go:linkname atPoint
var atPoint func(points.Name) error

// process is one run of a node. Goroutines and timers belong to the process of the goroutine that made them.
type process struct {
	frozen bool       // none of its goroutines runs
	_      [3]uintptr // the runtime's list of the goroutines that wait for the thaw

	dead    bool
	machine *machine
	router  *route.Router // nil until it has sent a batch
	point   points.Name   // its latest rare step
}

func currentProcess() *process { return *simulation.current() }

// run calls f in the process. The process may be nil.
func (p *process) run(f func()) {
	defer func(before *process) { *simulation.current() = before }(currentProcess())
	*simulation.current() = p
	f()
}

// ioKind is something by which a node changes the world outside its process. A crash between two of them
// has the same effect at any instant.
type ioKind string

const (
	networkWrite  ioKind = "network write"
	fileWrite     ioKind = "file write"
	logSync       ioKind = "sync of the log"
	fileSync      ioKind = "sync of another file"
	directorySync ioKind = "sync of a directory"
	// rareStep is a fault point that the run has seldom passed, such as a step of a split or of a rebuild.
	rareStep ioKind = "rare step"
)

// before does not return if the process crashes at this point.
func (p *process) before(kind ioKind) {
	simulation.awaitThaw()
	if p.machine.beforeIO != nil {
		p.machine.beforeIO(kind)
		simulation.awaitThaw()
	}
}

// connect gives the nodes their network.
func (w *world) connect() {
	socket.Replace(w.network)
	w.network.Caller = func() string {
		if p := currentProcess(); p != nil {
			return p.machine.name
		}
		return ""
	}
}

// simulate gives links and disks their delays, and lets faults act on them.
func (w *world) simulate() {
	r := random(w.seed, "delays")
	linkDelay, diskDelay := randomDelays(r), randomDelays(r)
	w.network.Latency = func(l virtual.Link) time.Duration {
		if p := currentProcess(); p != nil {
			p.before(networkWrite)
		}
		latency := linkDelay()
		for _, m := range w.nodes {
			if m.name == l.From || m.name == l.To {
				latency += m.linkDelay
			}
		}
		return latency
	}
	w.network.Written = func(host string, data []byte) {
		_, _ = w.history.Write(append(binary.AppendVarint(nil, time.Now().UnixNano()), host...))
		_, _ = w.history.Write(data)
	}
	diskHooks.write = func(fd int, offset int64, size int) {
		if p := currentProcess(); p != nil && fd > syscall.Stderr {
			p.before(fileWrite)
			s := stat(fd)
			(*process)(nil).run(func() { p.machine.disk.file(fd, s.Ino).noteWrite(fd, offset, size, s.Size) }) // its own read must not fail
		}
	}
	diskHooks.sync = func(fd int) {
		if p := currentProcess(); p != nil {
			f := p.machine.disk.file(fd, stat(fd).Ino)
			covered := f.synced + len(f.unsynced)
			<-time.After(max(diskDelay(), time.Until(p.machine.disk.stalledUntil)))
			p.before(f.syncKind)
			if covered > f.synced {
				f.unsynced, f.synced = f.unsynced[covered-f.synced:], covered
			}
		}
	}
	diskHooks.fails = diskFails
	w.repeatBatches()
	w.watchSagas()
	w.watchPoints()
}

// watchPoints lets faults act at the product's fault points.
func (w *world) watchPoints() {
	passes := map[points.Name]int{}
	// No action's fault would meet these steps, so they sometimes fail by themselves. That excuses nothing.
	seldom := []points.Name{points.BeforeSwitch, points.AfterSwitch, points.Receive}
	atPoint = func(name points.Name) error {
		p := currentProcess()
		if p == nil {
			return nil
		}
		if passes[name]++; passes[name] <= 30 {
			p.point = name
			p.before(rareStep)
		}
		var err error
		if harm := p.machine.harms[name]; harm != nil {
			began := time.Now()
			err = harm()
			if name == points.BeforePropose || name == points.AfterCommit {
				w.noteCommit(p.machine, err != nil, time.Since(began) > 0)
			}
		} else if slices.Contains(seldom, name) && passes[name] <= 30 && random(w.seed, string(name), passes[name]).IntN(8) == 0 {
			err = points.ErrInjected
		}
		if err != nil {
			w.count(faultAt(name))
		}
		return err
	}
}

// randomDelays returns a source of delays that vary around a random mean, and are rarely much longer.
func randomDelays(r *rand.Rand) func() time.Duration {
	mean := pick(r, 200*time.Microsecond, time.Millisecond, 4*time.Millisecond, 12*time.Millisecond)
	return func() time.Duration {
		if r.IntN(500) == 0 {
			return time.Duration(r.Int64N(int64(150 * time.Millisecond)))
		}
		return mean/2 + time.Duration(r.Int64N(int64(mean)))
	}
}

// repeatBatches delivers copies of some batches up to four minutes late, as a network might. By then their
// sender may have lost its leadership, and their lanes may be gone.
func (w *world) repeatBatches() {
	r, oneIn := random(w.seed, "late batches"), drawn(w, "batches for each late one", 200, 5, 20)
	sentBatch = func(router *route.Router, req *nodev1.DeliverBatchRequest) {
		currentProcess().router = router
		if r.IntN(oneIn) > 0 || currentProcess().machine.onCopy {
			return
		}
		late, generation := proto.CloneOf(req), w.generation
		deliver := func() {
			p := pick(r, w.nodes...).process
			if p == nil || p.router == nil || generation != w.generation { // another cluster would refuse it
				return
			}
			w.count("late batches")
			ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
			defer cancel()
			p.run(func() {
				simulation.awaitThaw()
				_ = p.router.DeliverBatch(ctx, late, func(int, *nodev1.DeliverResponse, error) {}) // nobody waits for the answer
			})
		}
		(*process)(nil).run(func() { time.AfterFunc(between(r, 0, pick(r, time.Second, time.Minute, 4*time.Minute)), deliver) })
	}
}

// disk records how to undo the writes that a machine has not synced. Changes to directories and to the sizes
// of files are durable at once.
type disk struct {
	files        []*file
	byInode      map[uint64]*file
	stalledUntil time.Time
	errors       *diskErrors // nil while it works
}

type file struct {
	own      *os.File // keeps the inode's number from being reused
	syncKind ioKind
	synced   int // the number of writes before those in unsynced
	unsynced []write
}

type write struct {
	offset, size, sizeBefore int64
	overwritten              []byte
}

func panicOn(err error) {
	if err != nil {
		panic(err)
	}
}

func stat(fd int) (s syscall.Stat_t) {
	panicOn(syscall.Fstat(fd, &s))
	return s
}

func (d *disk) file(fd int, inode uint64) *file {
	if f := d.byInode[inode]; f != nil {
		return f
	}
	f, path := &file{syncKind: directorySync}, pathOf(fd)
	name, err := os.Readlink(path)
	panicOn(err)
	flag := os.O_RDONLY
	if stat(fd).Mode&syscall.S_IFMT != syscall.S_IFDIR {
		f.syncKind, flag = fileSync, os.O_RDWR
	}
	if filepath.Ext(name) == ".log" {
		f.syncKind = logSync
	}
	f.own, err = os.OpenFile(path, flag, 0)
	panicOn(err)
	if d.byInode == nil {
		d.byInode = map[uint64]*file{}
	}
	d.files, d.byInode[inode] = append(d.files, f), f
	return f
}

func (f *file) noteWrite(fd int, offset int64, size int, sizeBefore int64) {
	var err error
	if offset < 0 {
		offset, err = syscall.Seek(fd, 0, io.SeekCurrent)
		panicOn(err)
	}
	w := write{offset: offset, size: int64(size), sizeBefore: sizeBefore}
	w.overwritten = make([]byte, max(0, min(w.size, w.sizeBefore-offset)))
	_, err = f.own.ReadAt(w.overwritten, offset)
	panicOn(err)
	f.unsynced = append(f.unsynced, w)
}

// cutPower undoes the latest unsynced writes of each file, and often all of them. The earliest write that is
// lost may be torn between two sectors. Writes of whole pages can also be lost out of order.
func (d *disk) cutPower(r *rand.Rand) (lost int, err error) {
	const sector, page = 512, 4096
	for _, f := range d.files {
		kept := r.IntN(len(f.unsynced)+1) * r.IntN(2)
		for i, w := range slices.Backward(f.unsynced) {
			size := stat(int(f.own.Fd())).Size
			if i < kept && (f.syncKind == logSync || w.offset%page+w.size%page != 0 || r.IntN(2) == 0) {
				continue
			}
			from := w.offset
			if i == kept {
				from = max(from, (from+r.Int64N(w.size+1))/sector*sector)
			}
			before := append(w.overwritten, make([]byte, int(w.size)-len(w.overwritten))...)
			if end := min(w.offset+w.size, size); from < end {
				_, failed := f.own.WriteAt(before[from-w.offset:end-w.offset], from)
				lost, err = lost+1, errors.Join(err, failed)
			}
			if i >= kept && size == w.offset+w.size && w.sizeBefore < size {
				err = errors.Join(err, f.own.Truncate(max(w.sizeBefore, from)))
			}
		}
		f.unsynced = nil
	}
	return lost, err
}

// unlockFiles releases the locks that a dead process holds on the files in a directory.
func unlockFiles(dir string) error {
	fds, err := os.ReadDir("/proc/self/fd")
	for _, entry := range fds {
		if name, _ := os.Readlink("/proc/self/fd/" + entry.Name()); strings.Contains(name, "/"+filepath.Base(dir)+"/") {
			fd, _ := strconv.Atoi(entry.Name())
			err = errors.Join(err, syscall.Flock(fd, syscall.LOCK_UN))
		}
	}
	return err
}
