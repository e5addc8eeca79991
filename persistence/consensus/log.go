package consensus

import (
	"fmt"
	"slices"
	"sort"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"writ/sharding"
)

// Kind says what an entry is. The numbers are a disk format.
type Kind byte

// The kinds of entries. Every leader begins with an empty one.
const (
	KindCommand       Kind = 0
	KindEmpty         Kind = 1
	KindConfiguration Kind = 5
)

// Entry is one entry of a log. Nobody changes its data.
type Entry struct {
	Index, Term uint64
	Kind        Kind
	Data        []byte
}

// pack makes the data that the library carries: the kind comes first.
func pack(kind Kind, data []byte) []byte { return slices.Concat([]byte{byte(kind)}, data) }

func unpack(e *pb.Entry) Entry {
	if len(e.GetData()) == 0 {
		return Entry{Index: e.GetIndex(), Term: e.GetTerm(), Kind: KindEmpty}
	}
	return Entry{e.GetIndex(), e.GetTerm(), Kind(e.GetData()[0]), e.GetData()[1:]}
}

// Vote is the latest term that a replica knows, and whom it has voted for in it.
type Vote struct {
	Term uint64
	For  sharding.Server // zero: nobody
}

// Snapshot describes a state machine that has applied the log up to an entry.
type Snapshot struct {
	Index, Term uint64
	// Configuration is committed. It may lie above Index, if no command lies between.
	Configuration Configuration
}

// Bootstrap is the first write of a new group. All its voters may make it: it is the
// same on each.
func Bootstrap(voters []sharding.Server) Write {
	return Write{Vote: &Vote{Term: 1}, Entries: []Entry{{1, 1, KindConfiguration, Members{Voters: voters}.Encode()}}}
}

// Stored is what a replica finds on its disk when it starts. The driver fills in the
// fields, calls Add for every entry of the log, and then Check.
type Stored struct {
	Vote     Vote
	Snapshot Snapshot
	// Installed: the snapshot came from a leader, so it may be ahead of the log.
	Installed bool

	first uint64 // 0: the log is empty
	log   outline
}

// Add takes the next entry of the log and keeps no reference to it. An error is damage.
func (s *Stored) Add(e Entry) error {
	if s.first == 0 {
		s.first = e.Index
		s.log.reset(s.Snapshot)
		switch {
		case e.Index == 1:
			s.log.terms = []position{{}}
		case e.Index <= s.Snapshot.Index: // the term of the entry before it is not known
			s.log.terms = nil
		}
	} else if e.Index != s.log.last+1 {
		return fmt.Errorf("the log lacks entry %d and continues at %d", s.log.last+1, e.Index)
	}
	return s.log.add(e)
}

// Check looks whether vote, log and snapshot fit together. An error is damage: the
// replica must never vote again. With discard, a crash has interrupted the installation
// of a snapshot, and the driver must finish it by emptying the log.
func (s *Stored) Check() (discard bool, err error) {
	index, term, last := s.Snapshot.Index, s.Snapshot.Term, s.log.last
	latest := max(term, s.log.term(last))
	fits := last >= index && s.log.term(index) == term
	switch {
	case latest > s.Vote.Term:
		return false, fmt.Errorf("the file or the log contains term %d, but the stored term is %d: votes are lost", latest, s.Vote.Term)
	case s.first > index+1:
		return false, fmt.Errorf("the log begins at %d, the file ends at %d: the entries in between are lost", s.first, index)
	case last < index && !s.Installed:
		return false, fmt.Errorf("the log ends at %d, the file at %d: the end of the log is lost", last, index)
	case !fits && !s.Installed:
		return false, fmt.Errorf("entry %d has term %d in the log and %d in the file", index, s.log.term(index), term)
	case !fits || s.first == 0:
		s.log.reset(s.Snapshot)
	}
	return !fits && s.first > 0, nil
}

type position struct{ index, term uint64 }

// outline is a log without its commands, as it will be when all writes are done.
type outline struct {
	// terms[0] is the base: the entry before the first one that can be read. Each further
	// element is the first entry of a term. Invariant: base <= applied <= last, but for
	// the time in which a snapshot is installed.
	terms []position
	last  uint64
	// configurations ascend. The first is committed, so no truncation removes it.
	configurations []Configuration
}

func (o *outline) base() uint64 { return o.terms[0].index }

func (o *outline) configuration() Configuration { return o.configurations[len(o.configurations)-1] }

// above is the first element of terms that lies above an index.
func (o *outline) above(index uint64) int {
	return sort.Search(len(o.terms), func(i int) bool { return o.terms[i].index > index })
}

// term is 0 for an entry outside the log.
func (o *outline) term(index uint64) uint64 {
	if i := o.above(index); i > 0 && index <= o.last {
		return o.terms[i-1].term
	}
	return 0
}

func (o *outline) reset(s Snapshot) {
	*o = outline{[]position{{s.Index, s.Term}}, s.Index, []Configuration{s.Configuration}}
}

// add makes an entry the last one, in the place of all from its index on.
func (o *outline) add(e Entry) error {
	o.terms, o.last = o.terms[:o.above(e.Index-1)], e.Index
	if n := len(o.terms); n == 0 || o.terms[n-1].term != e.Term {
		o.terms = append(o.terms, position{e.Index, e.Term})
	}
	for len(o.configurations) > 1 && o.configuration().Index >= e.Index {
		o.configurations = o.configurations[:len(o.configurations)-1]
	}
	if e.Kind != KindConfiguration || e.Index <= o.configuration().Index {
		return nil
	}
	c, err := DecodeConfiguration(e.Index, e.Data)
	o.configurations = append(o.configurations, c)
	return err
}

// trim makes an applied entry the base.
func (o *outline) trim(index uint64) {
	o.terms = o.terms[o.above(index)-1:]
	o.terms[0].index = index
	for len(o.configurations) > 1 && o.configurations[1].Index <= index {
		o.configurations = o.configurations[1:]
	}
}

// Bounds of the newest entries that stay in memory, for followers and the state machine.
const (
	cacheEntries = 64
	cacheBytes   = 4 << 20
	minCache     = 2 // however large they are: so many are in flight
)

// storage implements raft.Storage. It is ahead of the disk, which does no harm: the
// library keeps an entry itself until it hears that it is written, and asks only for
// those below, which no write on its way touches.
type storage struct {
	outline
	initial *pb.HardState
	read    func(from, to uint64, bytes int) ([]Entry, error)
	cache   []*pb.Entry // ends at last
	cached  int         // its bytes
}

func (s *storage) append(entries []*pb.Entry) []Entry {
	if entries[0].GetIndex() != s.last+1 {
		s.cache, s.cached = nil, 0
	}
	unpacked := make([]Entry, len(entries))
	for i, e := range entries {
		unpacked[i] = unpack(e)
		must(s.add(unpacked[i]))
		s.cache, s.cached = append(s.cache, e), s.cached+len(e.GetData())
	}
	for len(s.cache) > cacheEntries || s.cached > cacheBytes && len(s.cache) > minCache {
		s.cached -= len(s.cache[0].GetData())
		s.cache[0], s.cache = nil, s.cache[1:]
	}
	return unpacked
}

func (s *storage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return s.initial, pb.EnsureConfState(nil), nil
}

func (s *storage) FirstIndex() (uint64, error)       { return s.base() + 1, nil }
func (s *storage) LastIndex() (uint64, error)        { return s.last, nil }
func (s *storage) Term(index uint64) (uint64, error) { return s.term(index), nil }

// Snapshot names the least that will do. The driver sends what it has.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: new(s.base()), Term: new(s.terms[0].term)}}, nil
}

func (s *storage) Entries(from, to, bytes uint64) (entries []*pb.Entry, err error) {
	if from <= s.base() {
		return nil, raft.ErrCompacted
	}
	if first := s.last + 1 - uint64(len(s.cache)); from >= first {
		size := uint64(0)
		for _, e := range s.cache[from-first : to-first] {
			size += uint64(len(e.GetData()))
			if size > bytes && len(entries) > 0 {
				break
			}
			entries = append(entries, e)
		}
		return entries, nil
	}
	read, err := s.read(from, to, int(bytes))
	for i, e := range read {
		if index := from + uint64(i); e.Index != index || e.Term != s.term(index) {
			return nil, fmt.Errorf("the log gives entry %d of term %d for entry %d of term %d", e.Index, e.Term, index, s.term(index))
		}
		entries = append(entries, &pb.Entry{Index: new(e.Index), Term: new(e.Term), Data: pack(e.Kind, e.Data)})
	}
	return entries, err
}
