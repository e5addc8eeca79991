package journal

import (
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// This package keeps hidden (internal) secondary indexes, which sort entities into numbered classes, such as
// "has work left". Each index value has a field for the index's revision, and these indexes store the class
// there instead. The store already counts entities by that field, so the size of each class is known without
// a scan.

// Behind is the class (a numbered group of entities in an index) of the entities that have not caught up with
// a read model. Such an entity still has journal entries to send to the read model, or to fold. Each revision
// of the read model has its own index for this, which [Target.Index] names.
const Behind = 1

// These constants are values in the hidden index that [Plan.Upkeep] names. Each says which background work an
// entity of a read model needs. The index sorts entities into numbered classes, and puts all that need such
// work in class 0; see [Plan.Indexed].
const (
	// Unshown marks an entity whose reads do not return any revision of its read model yet. They see an empty
	// state.
	Unshown    = "1"
	hasGarbage = "2"
)

func behindIndex(kind string, revision uint32) string {
	return fmt.Sprintf("%sbehind/%s/%d", Hidden, kind, revision)
}

// upkeepIndex returns the name of the hidden index [Plan.Upkeep] for a kind. The name includes a checksum of
// the retention options. Changing an option thus creates a new index, in which all due times are computed
// again.
func upkeepIndex(def *model.Definition) string {
	if len(def.Projections()) > 0 {
		return Hidden + "shown"
	}
	var retention []byte
	for _, j := range def.Journals() {
		retention = fmt.Appendf(retention, "%s %d %d ", j.Name, j.MaxAge, j.MaxEntries)
	}
	return fmt.Sprintf("%sretain/%08x", Hidden, crc32.ChecksumIEEE(retention))
}

// Indexes returns the names of the kind's hidden indexes. p may be nil.
func (p *Plan) Indexes() (names []string) {
	if p == nil {
		return nil
	}
	for _, t := range p.Targets {
		names = append(names, t.Index)
	}
	return append(names, p.Upkeep)
}

// RetentionTask names the background work that trims journals.
const RetentionTask = "retention"

// DueValue formats a log time as a value of the index [Plan.Upkeep]. It pads the number with zeros, so that
// the values sort by time.
func DueValue(at int64) string { return fmt.Sprintf("%019d", max(at, 0)) }

// Indexed computes an entity's values in this package's hidden indexes from its header h. It appends them to
// the given buffer, which holds an encoded writ.record.v1.Indexed.
//
// The content of the index [Plan.Upkeep] depends on the kind. For an entity that keeps journals, it is the
// log time at which old entries must be removed. The entities of a read model are instead grouped into
// numbered classes. An entity's class is the revision whose results its reads return. The class is 0 if there
// is no such revision yet, or if the entity still has obsolete table entries to remove.
func (p *Plan) Indexed(indexed []byte, h *journalv1.Header) []byte {
	for _, t := range p.Targets {
		if p.behind(h, t) {
			indexed = appendValue(indexed, t.Index, Behind, "1")
		} else {
			indexed = appendValue(indexed, t.Index, 0, "")
		}
	}
	switch due := p.due(h); {
	case p.IsModel() && h.GetShown() == 0:
		return appendValue(indexed, p.Upkeep, 0, Unshown)
	case p.IsModel() && len(h.GetGarbage()) > 0:
		return appendValue(indexed, p.Upkeep, 0, hasGarbage)
	case p.IsModel():
		return appendValue(indexed, p.Upkeep, h.GetShown(), "1")
	case due == never:
		return appendValue(indexed, p.Upkeep, 0, "")
	default:
		return appendValue(indexed, p.Upkeep, 0, DueValue(due))
	}
}

func appendValue(indexed []byte, name string, class uint32, value string) []byte {
	one := protowire.AppendString(protowire.AppendTag(make([]byte, 0, 128), 1, protowire.BytesType), name)
	if class != 0 {
		one = protowire.AppendVarint(protowire.AppendTag(one, 2, protowire.VarintType), uint64(class))
	}
	if value != "" {
		one = protowire.AppendString(protowire.AppendTag(one, 3, protowire.BytesType), value)
	}
	return protowire.AppendBytes(protowire.AppendTag(indexed, 1, protowire.BytesType), one)
}

func (p *Plan) behind(h *journalv1.Header, t Target) bool {
	if p.IsModel() {
		return waits(findSlot(h, t.Revision))
	}
	return t.Revision >= h.GetServing()[t.Kind] && slices.ContainsFunc(h.GetJournals(), func(j *journalv1.Journal) bool {
		at := findPosition(j, t)
		return t.Fold(p.Def.Name(), j.GetName()) != nil && (at.GetSent() < j.GetLast() || at.GetUnconfirmed() != 0)
	})
}

const never = math.MaxInt64

// due returns the earliest log time at which one of the entity's journals needs trimming.
func (p *Plan) due(h *journalv1.Header) int64 {
	due := int64(never)
	for _, j := range h.GetJournals() {
		due = min(due, dueOf(p.Def.Journal(j.GetName()), j))
	}
	return due
}

// ageSlices sets how long journal entries stay after they have expired: the delay is the retention period
// divided by ageSlices. The delay lets one commit remove many entries.
const ageSlices = 24

func dueOf(kept *model.KeptJournal, j *journalv1.Journal) int64 {
	switch {
	case kept == nil || j.GetRemoved() == j.GetLast():
		return never
	case surplus(kept, j) > j.GetRemoved(), kept.MaxAge > 0 && j.GetOldestLogTime() == 0:
		return 0
	case kept.MaxAge > 0:
		return j.GetOldestLogTime() + int64(kept.MaxAge+kept.MaxAge/ageSlices)
	}
	return never
}

// surplus returns the sequence number of the last entry of j that must be removed regardless of its age,
// because the journal was cleared or exceeds its RetainLast limit.
func surplus(kept *model.KeptJournal, j *journalv1.Journal) uint64 {
	if kept.MaxEntries > 0 && j.GetLast() > kept.MaxEntries {
		return max(j.GetCleared(), j.GetLast()-kept.MaxEntries)
	}
	return j.GetCleared()
}

// hasWork reports whether the entity needs maintenance at the given log time.
func (p *Plan) hasWork(h *journalv1.Header, logTime int64) bool {
	return p.due(h) <= logTime || p.IsModel() && (h.GetShown() == 0 || len(h.GetGarbage()) > 0) ||
		slices.ContainsFunc(p.Targets, func(t Target) bool { return p.behind(h, t) })
}
