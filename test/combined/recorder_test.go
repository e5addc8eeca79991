package combined

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

const pageSize = 4096

// inode is the content of a file or a directory at one instant. It is never modified.
type inode struct {
	size    int64
	pages   map[int64]uint64  // by offset: the hashes of a file's pages that are not all zeros
	entries map[string]uint64 // by name: the numbers of a directory's inodes
}

// image is what the disks hold, by inode number. An inode that it lacks is empty.
type image map[uint64]inode

// recorder follows the writes and syncs of all machines, and works out what a power cut can leave on the disk of
// one of them. The others lose all that they have not synced.
//
// It assumes no more than POSIX promises: the sync of a file covers only its content, and the sync of a directory
// only its entries. So a new or renamed file can be lost until its directory is synced.
type recorder struct {
	root uint64
	// files keeps each inode open, so that its number is not reused.
	files       map[uint64]*os.File
	directories map[uint64]bool
	pages       map[uint64][]byte // by hash
	seed        maphash.Seed

	synced   image
	previous image // the watched machine's inodes at the previous cut
	// omitted is a call site whose syncs have no effect, as if they were removed from the product.
	omitted string
	// atStep is called before each write, rename and removal, and before and after each sync.
	atStep func(m *machine, step diskStep)
}

// diskStep is an instant at which the power can fail.
type diskStep struct {
	what, path string
	sites      []string // of a sync
}

const (
	beforeUnlink        = "before the rename or removal of"
	beforeDirectorySync = "before a sync of the directory"
)

func (s diskStep) String() string {
	return strings.Join(append([]string{s.what, s.path}, s.sites...), " ")
}

// newRecorder starts to record the changes below an empty directory.
func newRecorder(dir, omitted string, atStep func(*machine, diskStep)) *recorder {
	r := &recorder{
		files: map[uint64]*os.File{}, directories: map[uint64]bool{}, pages: map[uint64][]byte{}, seed: maphash.MakeSeed(),
		synced: image{}, omitted: omitted, atStep: atStep,
	}
	r.root = r.open(dir)
	diskHooks.write = func(fd int, _ int64, _ int) {
		if fd > syscall.Stderr {
			r.step(diskStep{what: "before a write to", path: nameOf(fd)})
		}
	}
	diskHooks.unlink = func(path string) {
		r.step(diskStep{what: beforeUnlink, path: filepath.Base(path)})
	}
	diskHooks.sync = r.sync
	return r
}

// stop ends the recording. Syncs then take no time and have no effect.
func (*recorder) stop() {
	diskHooks.write, diskHooks.sync, diskHooks.unlink = func(int, int64, int) {}, func(int) {}, nil
}

func pathOf(fd int) string { return fmt.Sprint("/proc/self/fd/", fd) }

func nameOf(fd int) string {
	path, err := os.Readlink(pathOf(fd))
	panicOn(err)
	return filepath.Join(filepath.Base(filepath.Dir(path)), filepath.Base(path))
}

// step does not return if the process is killed at this step.
func (r *recorder) step(s diskStep) {
	if p := currentProcess(); p != nil {
		simulation.awaitThaw()
		(*process)(nil).run(func() { r.atStep(p.machine, s) })
		simulation.awaitThaw()
	}
}

func (r *recorder) sync(fd int) {
	number, s := r.open(pathOf(fd)), diskStep{"before a sync of", nameOf(fd), callSites()}
	if r.directories[number] {
		s.what = beforeDirectorySync
	}
	r.step(s)
	<-time.After(time.Millisecond) // work that does not wait for the sync overtakes it
	if !slices.Contains(s.sites, r.omitted) {
		r.synced[number] = r.read(number)
	}
	s.what = "after a sync of"
	r.step(s)
}

// callSites names the calls that have led to a sync, from those in package durable up to the one that has asked for
// it. There are none for the syncs that pebble makes for itself.
func callSites() (sites []string) {
	counters, callee := make([]uintptr, 40), ""
	frames := runtime.CallersFrames(counters[:runtime.Callers(0, counters)])
	for frame, more := frames.Next(); more && !strings.Contains(frame.Function, "pebble/v2."); frame, more = frames.Next() {
		name := strings.NewReplacer("(*", "", ")", "").Replace(filepath.Base(frame.Function))
		site := fmt.Sprint(name, ">", callee, ":", frame.Line)
		switch pkg, _, _ := strings.Cut(name, "."); {
		case pkg == "durable":
			sites = append(sites, site)
		case strings.HasPrefix(frame.Function, "writ/") && !slices.Contains([]string{"combined", "system", "shardfile"}, pkg):
			return append(sites, site)
		}
		callee = name[strings.LastIndex(name, ".")+1:]
	}
	return nil
}

// open returns the number of the inode at a path.
func (r *recorder) open(path string) uint64 {
	var s syscall.Stat_t
	panicOn(syscall.Stat(path, &s))
	if r.files[s.Ino] == nil {
		f, err := os.Open(path)
		panicOn(err)
		r.files[s.Ino], r.directories[s.Ino] = f, s.Mode&syscall.S_IFMT == syscall.S_IFDIR
	}
	return s.Ino
}

// read returns the present content of an inode.
func (r *recorder) read(number uint64) inode {
	n, f := inode{pages: map[int64]uint64{}, entries: map[string]uint64{}}, r.files[number]
	if r.directories[number] {
		dir := pathOf(int(f.Fd()))
		entries, err := os.ReadDir(dir)
		panicOn(err)
		for _, e := range entries {
			n.entries[e.Name()] = r.open(filepath.Join(dir, e.Name()))
		}
		return n
	}
	var buffer, zeros [16 * pageSize]byte
	for {
		size, err := f.ReadAt(buffer[:], n.size)
		for page := range slices.Chunk(buffer[:size], pageSize) {
			if !bytes.Equal(page, zeros[:len(page)]) {
				hash := maphash.Bytes(r.seed, page)
				if n.pages[n.size] = hash; r.pages[hash] == nil {
					r.pages[hash] = bytes.Clone(page)
				}
			}
			n.size += int64(len(page))
		}
		if err == io.EOF {
			return n
		}
		panicOn(err)
	}
}

// readTree adds an inode and all that is below it to an image.
func (r *recorder) readTree(number uint64, to image) {
	to[number] = r.read(number)
	for _, child := range to[number].entries {
		r.readTree(child, to)
	}
}

// remains is one result of a power cut.
type remains struct {
	image
	kept string // which of the changes that were not synced
}

// cutPower returns the images that a power cut of a machine can leave now. If a missing sync lets one change
// overtake another, the image that keeps only the latest change shows it.
func (r *recorder) cutPower(m *machine) []remains {
	present := image{r.root: r.read(r.root)}
	if dir, exists := present[r.root].entries[filepath.Base(m.dir)]; exists {
		r.readTree(dir, present)
	}
	all, names, latest := maps.Clone(r.synced), maps.Clone(r.synced), maps.Clone(r.synced)
	for number, now := range present {
		if all[number] = now; r.directories[number] {
			names[number] = now
		}
		n, before := r.synced[number], r.previous[number]
		if now.size != before.size || !maps.Equal(now.pages, before.pages) {
			n.size = now.size
		}
		latest[number] = inode{n.size, withChange(n.pages, before.pages, now.pages), withChange(n.entries, before.entries, now.entries)}
	}
	r.previous = present
	return []remains{{maps.Clone(r.synced), "nothing"}, {latest, "the latest change"}, {names, "the changes of directories"}, {all, "everything"}}
}

// withChange returns a copy of base that has the differences between before and after.
func withChange[K comparable](base, before, after map[K]uint64) map[K]uint64 {
	changed := map[K]uint64{}
	maps.Copy(changed, base)
	maps.DeleteFunc(changed, func(key K, _ uint64) bool { return before[key] != 0 && after[key] == 0 })
	for key, value := range after {
		if value != before[key] {
			changed[key] = value
		}
	}
	return changed
}

// walk visits an inode and all that is below it, each directory before its entries.
func (i image) walk(path string, number uint64, visit func(path string, number uint64)) {
	visit(path, number)
	for _, name := range slices.Sorted(maps.Keys(i[number].entries)) {
		i.walk(filepath.Join(path, name), i[number].entries[name], visit)
	}
}

// fingerprint is equal for images with the same files. It ignores how many zeros are at the end of a file.
func (r *recorder) fingerprint(i image) (sum uint64) {
	type part struct {
		path   string
		offset int64
		hash   uint64
	}
	i.walk("", r.root, func(path string, number uint64) {
		sum += maphash.Comparable(r.seed, part{path, min(i[number].size, 1), 0})
		for offset, hash := range i[number].pages {
			sum += maphash.Comparable(r.seed, part{path, offset, hash})
		}
	})
	return sum
}

// write creates a directory that holds an image.
func (r *recorder) write(i image, dir string) {
	i.walk(dir, r.root, func(path string, number uint64) {
		if r.directories[number] {
			panicOn(os.Mkdir(path, 0o700))
			return
		}
		f, err := os.Create(path)
		panicOn(err)
		for offset, hash := range i[number].pages {
			_, err := f.WriteAt(r.pages[hash], offset)
			panicOn(err)
		}
		panicOn(f.Truncate(i[number].size))
		panicOn(f.Close())
	})
}
