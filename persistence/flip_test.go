package persistence_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"testing"

	bolt "go.etcd.io/bbolt"

	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// flipped is a healthy shard file in which a test flips single bits.
type flipped struct {
	t      *testing.T
	cfg    persistence.Config
	good   []byte
	states map[string][]byte
	// targets lists the offsets of the bytes that no checksum covers, by the type of their page.
	targets map[string][]int
}

func newFlipped(t *testing.T) *flipped {
	t.Helper()
	cfg := config(t)
	cfg.OnFailure, cfg.QuickOpen = nil, 1
	d := newDocs(t, cfg, newest)
	f := &flipped{t: t, cfg: d.cfg, states: map[string][]byte{}, targets: map[string][]int{}}
	for i := range 700 {
		id := fmt.Sprint("doc", i*7%500)
		f.states[id] = d.putState(id, []int{200, 200, 200, 2000, 2000, 5000}[d.random.IntN(6)])
		if i%100 == 0 {
			flush(t, d.Store)
		}
	}
	for i := range scaled(70) { // many small extents give their list a branch page
		id := fmt.Sprint("large", i)
		f.states[id] = d.putState(id, 17<<10)
		flush(t, d.Store)
	}
	d.AwaitSweep()
	noError(t, d.Close())
	var err error
	f.good, err = os.ReadFile(cfg.Path)
	noError(t, err)
	db, err := bolt.Open(cfg.Path, 0o600, &bolt.Options{ReadOnly: true, PreLoadFreelist: true})
	noError(t, err)
	noError(t, errors.Join(db.View(f.findTargets), db.Close()))
	return f
}

func (f *flipped) findTargets(tx *bolt.Tx) error {
	size := tx.DB().Info().PageSize
	for id := 2; id < int(tx.Size())/size; id++ {
		page, err := tx.Page(id)
		if err != nil {
			return err
		}
		if page.Type == "free" {
			continue
		}
		// A header, and each element, has 16 bytes. A free page's id has 8. Most flips that yield another
		// valid number are in the lowest byte.
		offsets, stride := []int{8, 10, 12, 14}, 4
		elements := 16 * page.Count
		if page.Type == "freelist" {
			stride, elements = 8, 8*page.Count
		}
		for at := 0; at < elements; at += stride {
			offsets = append(offsets, 16+at)
		}
		for _, at := range offsets {
			f.targets[page.Type] = append(f.targets[page.Type], id*size+at)
		}
		f.targets["overflow"] = append(f.targets["overflow"], id*size+12)
		if page.Type == "branch" { // the keys follow the elements
			for at := range 8 * page.Count {
				f.targets["branch key"] = append(f.targets["branch key"], id*size+16+elements+at)
			}
		}
		id += page.OverflowCount
	}
	return nil
}

// readable returns the entities that can be read. Any other result must be an error that reports corruption.
func (f *flipped) readable(s *persistence.Store, what string) map[string]bool {
	ids := map[string]bool{}
	for id, want := range f.states {
		record, err := s.Entity(ref(id))
		if _, corrupt := errors.AsType[*persistence.CorruptionError](err); corrupt {
			continue
		}
		if err != nil || !bytes.Equal(record.GetState().GetData(), want) {
			f.t.Fatalf("%s: %s has a wrong state: %v", what, id, err)
		}
		ids[id] = true
	}
	return ids
}

// try changes bytes before or after the file is opened, and then writes to the store. No entity may
// become unreadable through those writes.
func (f *flipped) try(what string, at int, patch []byte, whileOpen bool) {
	corrupt := func() {
		file, err := os.OpenFile(f.cfg.Path, os.O_WRONLY, 0)
		noError(f.t, err)
		_, err = file.WriteAt(patch, int64(at))
		noError(f.t, errors.Join(err, file.Close()))
	}
	noError(f.t, os.WriteFile(f.cfg.Path, f.good, 0o600))
	if !whileOpen {
		corrupt()
	}
	s, err := persistence.Open(f.cfg)
	if _, refused := errors.AsType[*persistence.CorruptionError](err); refused && !whileOpen {
		return
	}
	noError(f.t, err)
	defer func() { _ = s.Close() }()
	if whileOpen {
		corrupt()
	}
	// Write first, because a read that meets the corruption would stop all writes.
	l := newLeader()
	for round := range uint64(3) {
		var records []*recordv1.Record
		for i := range 60 {
			r, c := l.commit(ref(fmt.Sprintf("doc%d%c", i*5/6, 'a'+round*2+uint64(i%2)))) // sorts between the others
			c.Mutations[0].Value.Data = make([]byte, 500+i%2*2500)
			records = append(records, r)
		}
		if _, err := s.Apply(s.Meta().Index+1, 1, encode(f.t, 0, records...)); err == nil {
			_ = s.WaitFlushed(f.t.Context(), math.MaxUint64)
		}
	}
	after := f.readable(s, what)
	if len(after) == len(f.states) {
		return
	}
	_ = s.Close()
	noError(f.t, os.WriteFile(f.cfg.Path, f.good, 0o600))
	unwritten, err := persistence.Open(f.cfg)
	noError(f.t, err)
	defer func() { _ = unwritten.Close() }()
	corrupt()
	for id := range f.readable(unwritten, what) {
		if !after[id] {
			f.t.Fatalf("%s: the writes have made %s unreadable", what, id)
		}
	}
}

// One flipped bit in the structure of a page neither ends the process nor lets a write destroy more.
func TestWritesAfterAFlipDoNoFurtherDamage(t *testing.T) {
	t.Parallel()
	f := newFlipped(t)
	const seed = 1
	random := rand.New(rand.NewPCG(seed, 0))
	flips := 16
	if os.Getenv("WRIT_LONG") != "" {
		flips = 500
	}
	for _, kind := range []string{"freelist", "branch", "branch key", "leaf", "overflow"} {
		for i := range flips {
			at := f.targets[kind][random.IntN(len(f.targets[kind]))]
			mask := byte(1) << random.IntN(8) >> (i % 4 / 2 * 5) // half of the flips are in the lowest bits
			mask = max(mask, 1)
			what := fmt.Sprintf("seed %d, %s, byte %d, mask %#x", seed, kind, at, mask)
			f.try(what, at, []byte{f.good[at] ^ mask}, kind != "freelist" && i%2 == 0)
		}
	}
}

// A branch page that is its own child would make bbolt recurse until the stack overflows.
func TestBranchThatIsItsOwnChild(t *testing.T) {
	t.Parallel()
	f := newFlipped(t)
	size := *pageSize
	for _, at := range f.targets["branch"] {
		if at%size == 16+8 { // the first child
			for _, whileOpen := range []bool{false, true} {
				f.try(fmt.Sprint("page ", at/size), at, binary.NativeEndian.AppendUint64(nil, uint64(at/size)), whileOpen)
			}
		}
	}
}

// Every page that is in use is recognized if the list of free pages names it, including overflow pages.
func TestUsedPageInTheFreelistIsFound(t *testing.T) {
	t.Parallel()
	f := newFlipped(t)
	size := *pageSize
	list, refused := f.targets["freelist"][4:], 0
	noError(t, os.WriteFile(f.cfg.Path, f.good, 0o600))
	file, err := os.OpenFile(f.cfg.Path, os.O_WRONLY, 0)
	noError(t, err)
	defer func() { _ = file.Close() }()
	for i, at := range list {
		// Try the pages up to the next free one, so that the list stays sorted.
		id, next := binary.NativeEndian.Uint64(f.good[at:]), uint64(len(f.good)/size-1)
		if i+1 < len(list) {
			next = binary.NativeEndian.Uint64(f.good[list[i+1]:])
		}
		for used := id + 1; used < min(next, id+8); used++ {
			_, err := file.WriteAt(binary.NativeEndian.AppendUint64(nil, used), int64(at))
			noError(t, err)
			s, err := persistence.Open(f.cfg)
			if _, ok := errors.AsType[*persistence.CorruptionError](err); !ok {
				_ = s.Close()
				t.Fatalf("the file was opened although page %d is listed as free: %v", used, err)
			}
			refused++
		}
		_, err := file.WriteAt(f.good[at:at+8], int64(at))
		noError(t, err)
	}
	if refused < 20 {
		t.Errorf("only %d pages were tried", refused)
	}
}

// A file that has lost a table from its list of extents would answer that the table's keys do not exist.
func TestDamagedListOfRuns(t *testing.T) {
	t.Parallel()
	cfg := config(t)
	cfg.QuickOpen, cfg.ExtentBytes = 1, 8<<10
	d := newDocs(t, cfg, newest)
	d.fillTable("a", 200, 100, func(int) string { return d.uuid() })
	noError(t, d.Close())
	good, err := os.ReadFile(cfg.Path)
	noError(t, err)
	for name, damage := range map[string]func(extents *bolt.Bucket, descriptor, content []byte) error{
		"a lost table": func(extents *bolt.Bucket, descriptor, content []byte) error {
			return errors.Join(extents.Delete(descriptor), extents.DeleteBucket(content))
		},
		"a lost extent": func(extents *bolt.Bucket, _, content []byte) error { return extents.DeleteBucket(content) },
		"another last key": func(extents *bolt.Bucket, descriptor, _ []byte) error {
			value := bytes.Clone(extents.Get(descriptor))
			value[len(value)-1]--
			return extents.Put(descriptor, value)
		},
	} {
		noError(t, os.WriteFile(cfg.Path, good, 0o600))
		db, err := bolt.Open(cfg.Path, 0o600, nil)
		noError(t, err)
		noError(t, errors.Join(db.Update(func(tx *bolt.Tx) error {
			extents := tx.Bucket([]byte("extents"))
			id := binary.BigEndian.AppendUint64(nil, 4) // a table in the middle of the entries
			return damage(extents, append(bytes.Clone(id), 'd'), append(id, 'x'))
		}), db.Close()))
		s, err := persistence.Open(cfg)
		if _, corrupt := errors.AsType[*persistence.CorruptionError](err); !corrupt {
			t.Errorf("%s: the file was opened: %v", name, err)
			_ = s.Close()
		}
	}
}
