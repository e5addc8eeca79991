package verify

import (
	"context"
	"encoding/binary"
	"io"
	"maps"
	"os"
	"time"

	"writ/base/model"
	"writ/base/task"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

const (
	// spoolBuffer is the number of fingerprints that a spool holds in memory while it is filled, and spoolResident the
	// number that may stay there afterwards.
	spoolBuffer   = 1 << 17
	spoolResident = 512
	// spoolLife is the time after an audit's last use of any spool at which the node deletes them.
	spoolLife = time.Hour
	// maxSpools is the number of audits for which a shard keeps its spool.
	maxSpools = 3
)

// spool holds the fingerprints of one shard's ends in a temporary file, by the shard of the other end.
type spool struct {
	// Auditor.mu guards these. Only the caller that has set inUse may use the other fields.
	inUse bool
	used  time.Time

	run    string
	shards sharding.Map
	walk   laneWalk

	buffers  map[uint32][]uint64
	buffered int
	file     *os.File
	size     int64
	extents  map[uint32][]extent
}

// extent is a part of a spool's file.
type extent struct {
	offset int64
	count  uint64
}

type spoolName struct {
	shard uint32
	run   string
}

// fingerprints answers a query. While the shard's ends have not all been read, it reads one more page instead.
func (a *Auditor) fingerprints(ctx context.Context, store *persistence.Store, shard uint32, query *nodev1.FingerprintQuery) (*nodev1.LookupLanesResponse, error) {
	s := a.takeSpool(spoolName{shard, query.GetRun()})
	if s == nil {
		return nil, model.Errorf(model.NotExecuted, "shard %d is busy with other audits: retry", shard)
	}
	defer a.releaseSpool(s)
	if !s.walk.over() {
		began := time.Now()
		if err := s.fill(ctx, store, a.TempDir); err != nil {
			return nil, err
		}
		if err := a.Tasks.Yield(ctx, taskName, task.Result{Class: task.Awaited, Took: time.Since(began)}); err != nil || !s.walk.over() {
			return &nodev1.LookupLanesResponse{More: true}, err
		}
	}
	return s.read(query.GetShard(), query.GetSkip())
}

// takeSpool returns a spool for the caller's exclusive use, or nil if it is in use. A new one may replace the shard's oldest.
func (a *Auditor) takeSpool(name spoolName) *spool {
	shards := a.cluster.Map()
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.spools[name]
	if s == nil {
		if !a.makeRoom(name.shard) {
			return nil
		}
		s = &spool{
			run: name.run, shards: shards, walk: laneWalk{sources: &persistence.LaneName{}, marks: &persistence.LaneName{}},
			buffers: map[uint32][]uint64{}, extents: map[uint32][]extent{},
		}
		a.spools[name] = s
	}
	if s.inUse {
		return nil
	}
	s.inUse = true
	return s
}

// makeRoom reports whether a shard may have another spool. One that is being filled is not replaced, or concurrent audits
// could replace each other's for ever.
func (a *Auditor) makeRoom(shard uint32) bool {
	var count int
	var oldest *spool
	for name, s := range a.spools {
		if name.shard != shard {
			continue
		}
		count++
		if !s.inUse && (s.walk.over() || time.Since(s.used) > lookupTimeout) && (oldest == nil || s.used.Before(oldest.used)) {
			oldest = s
		}
	}
	if count >= maxSpools && oldest != nil {
		oldest.close()
		delete(a.spools, spoolName{shard, oldest.run})
		count--
	}
	return count < maxSpools
}

func (a *Auditor) releaseSpool(s *spool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s.inUse = false
	s.used = time.Now()
}

// dropSpools deletes the spools of the audits that have used none for some time. In a large cluster, filling them all
// can take longer than that.
func (a *Auditor) dropSpools(unusedFor time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	running := map[string]bool{}
	for _, s := range a.spools {
		running[s.run] = running[s.run] || time.Since(s.used) < unusedFor
	}
	maps.DeleteFunc(a.spools, func(_ spoolName, s *spool) bool {
		drop := !s.inUse && !running[s.run]
		if drop {
			s.close()
		}
		return drop
	})
}

// fill adds the next page of ends. Each gets the fingerprint that its other end has if the two agree.
func (s *spool) fill(ctx context.Context, store *persistence.Store, dir string) error {
	lanes, marks, err := s.walk.read(ctx, store, lanesPerPage)
	if err != nil {
		return err
	}
	add := func(other model.Ref, end laneEnd, position uint64) {
		shard := s.shards.Locate(other)
		s.buffers[shard] = append(s.buffers[shard], fingerprint(s.run, end, position))
		s.buffered++
	}
	for _, l := range lanes {
		if l.Lane.GetSkipped() == 0 { // otherwise the audit needs that number
			add(l.Destination, laneEnd{l.LaneName, Phantom}, l.Lane.GetNumbered())
		}
	}
	for _, m := range marks {
		add(m.Source, laneEnd{m.LaneName, Lost}, m.Mark.GetLaneSequence())
	}
	s.walk.advance(lanes, marks, lanesPerPage)
	if s.buffered >= spoolBuffer || s.walk.over() && s.buffered > spoolResident {
		return s.flush(dir)
	}
	return nil
}

// flush moves the buffers to the file. If that fails, their fingerprints are lost.
func (s *spool) flush(dir string) (err error) {
	buffers := s.buffers
	s.buffers = map[uint32][]uint64{}
	s.buffered = 0
	if s.file == nil {
		if s.file, err = os.CreateTemp(dir, "audit-"); err != nil {
			return err
		}
	}
	for shard, buffer := range buffers {
		if err := binary.Write(io.NewOffsetWriter(s.file, s.size), binary.LittleEndian, buffer); err != nil {
			return err
		}
		s.extents[shard] = append(s.extents[shard], extent{s.size, uint64(len(buffer))})
		s.size += int64(len(buffer)) * fingerprintBytes
	}
	return nil
}

// read returns the next fingerprints for a shard, after the given number of them.
func (s *spool) read(shard uint32, skip uint64) (*nodev1.LookupLanesResponse, error) {
	for split := true; split && !s.shards.Has(shard); { // a newer shard gets those of its ancestor
		shard, split = s.shards.Tree().Parent(shard)
	}
	for _, e := range s.extents[shard] {
		if skip < e.count {
			page := make([]uint64, min(e.count-skip, lanesPerPage))
			from := io.NewSectionReader(s.file, e.offset+int64(skip)*fingerprintBytes, int64(len(page))*fingerprintBytes)
			return &nodev1.LookupLanesResponse{Fingerprints: page, More: true}, binary.Read(from, binary.LittleEndian, page)
		}
		skip -= e.count
	}
	return &nodev1.LookupLanesResponse{Fingerprints: s.buffers[shard]}, nil
}

func (s *spool) close() {
	if s.file != nil {
		_ = s.file.Close()
		_ = os.Remove(s.file.Name()) // the next start empties the directory
	}
}
