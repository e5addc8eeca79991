package schema

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// Compiled names the program that consists of the kinds in the nodes' binary. Any other program is an app, and
// has the app's name.
const Compiled = ""

// MaxBytes limits a history, because every node holds it in the meta state.
const MaxBytes = 4 << 20

// History holds every field, enum value, command, table and journal that a cluster's kinds have used. It is
// immutable and safe for concurrent use. A nil History is empty.
type History struct {
	stored   *nodev1.SchemaHistory
	programs map[string]*program
}

// program is the history of an app, or of the compiled kinds.
type program struct {
	*nodev1.ProgramHistory
	messages func() (messageSet, error)
}

func newProgram(stored *nodev1.ProgramHistory) *program {
	return &program{stored, sync.OnceValues(func() (messageSet, error) { return decodeMessages(stored.GetDescriptors()) })}
}

// Load returns the history that is stored in a message, which the caller must not change afterwards.
func Load(stored *nodev1.SchemaHistory) *History {
	h := &History{stored, map[string]*program{}}
	for name, p := range stored.GetPrograms() {
		h.programs[name] = newProgram(p)
	}
	return h
}

// Stored returns the history as the meta state stores it. The caller must not change the result.
func (h *History) Stored() *nodev1.SchemaHistory {
	if h == nil {
		return nil
	}
	return h.stored
}

func (h *History) program(name string) *program {
	if h == nil || h.programs[name] == nil {
		return newProgram(nil)
	}
	return h.programs[name]
}

// Fingerprint identifies the latest version of a program. It is 0 if the history lacks the program.
func (h *History) Fingerprint(program string) uint64 {
	return h.Stored().GetPrograms()[program].GetFingerprint()
}

// Kind returns the history of a kind and the name of the program that had it last, or nil.
func (h *History) Kind(name string) (kind *nodev1.KindHistory, program string) {
	for program, p := range h.Stored().GetPrograms() {
		if kind := p.GetKinds()[name]; kind != nil {
			return kind, program
		}
	}
	return nil, Compiled
}

// kindsOf returns the definitions in a registry that belong to a program, by name.
func kindsOf(registry *model.Registry, program string) map[string]*model.Definition {
	own := map[string]*model.Definition{}
	for _, name := range registry.Kinds() {
		if def := registry.Kind(name); def != nil && def.App == program {
			own[name] = def
		}
	}
	return own
}

// Version describes the kinds in a registry that belong to a program, for [History.With].
func Version(registry *model.Registry, program string) (*nodev1.ProgramHistory, error) {
	return newVersion(describeKinds(registry, program))
}

func newVersion(kinds map[string]*nodev1.KindHistory, messages messageSet) (*nodev1.ProgramHistory, error) {
	descriptors, err := newUnion(messages).encode()
	if err != nil {
		return nil, err
	}
	v := &nodev1.ProgramHistory{Kinds: kinds, Descriptors: descriptors}
	v.Fingerprint, err = fingerprint(v)
	return v, err
}

// With returns the history in which a version is the latest one of its program. What the version lacks is
// marked as removed. An empty version removes the program.
func (h *History) With(name string, version *nodev1.ProgramHistory) (*History, error) {
	old := h.program(name)
	if version.GetFingerprint() == old.GetFingerprint() {
		return h, nil
	}
	h = h.yieldExamples(name, version.GetKinds())
	latest, err := decodeMessages(version.GetDescriptors())
	if err != nil {
		return nil, err
	}
	stored := shallowCopy(h.Stored())
	next := &nodev1.ProgramHistory{Kinds: map[string]*nodev1.KindHistory{}, Fingerprint: version.GetFingerprint(), Removed: map[string]string{}}
	for kind, was := range proto.CloneOf(old.ProgramHistory).GetKinds() {
		was.Removed, next.Kinds[kind] = true, was
	}
	for kind, is := range version.GetKinds() {
		was, owner := h.Kind(kind)
		next.Kinds[kind] = succeed(was, is)
		if was != nil && owner != name {
			stored.Programs[owner] = proto.CloneOf(stored.GetPrograms()[owner])
			delete(stored.GetPrograms()[owner].GetKinds(), kind)
		}
	}
	sources, err := h.sources(name, slices.Collect(maps.Keys(version.GetKinds())))
	if err != nil {
		return nil, err
	}
	all, names := newUnion(latest), map[string]string{}
	for _, from := range sources {
		walk := newSchemaWalk()
		for _, p := range from.pairs(version.GetKinds(), latest) {
			if was := from.messages[p.deployed]; was != nil {
				walk.message(was, p.next)
			}
		}
		all.add(from.messages)
		for _, p := range walk.replaced {
			all.inherit(p[0], p[1])
		}
		maps.Copy(next.GetRemoved(), from.removed)
		maps.Copy(names, members(from.messages, func(protoreflect.Descriptor) bool { return true }))
	}
	if next.Descriptors, err = all.encode(); err == nil {
		_, err = decodeMessages(next.GetDescriptors())
	}
	stored.Programs[name], stored.Revision = next, stored.GetRevision()+1
	evict(stored, name)
	// If the definitions do not fit or contradict each other, the names still prevent the reuse of a number.
	if err != nil || sizeOf(stored, name) > MaxBytes {
		next.Descriptors = version.GetDescriptors()
		maps.Copy(next.GetRemoved(), names)
	}
	used := members(latest, isCurrent)
	maps.DeleteFunc(next.GetRemoved(), func(member, _ string) bool { return used[member] != "" })
	if name == Compiled { // an app's versions switch at once on all nodes
		was, _ := old.messages() // sources has decoded them
		next.Unsettled = slices.AppendSeq(slices.Clone(old.GetUnsettled()), maps.Keys(members(was, isCurrent)))
		next.Unsettled = slices.DeleteFunc(next.GetUnsettled(), func(member string) bool { return used[member] != "" })
		slices.Sort(next.GetUnsettled())
	}
	shrink(stored, name)
	return Load(stored), nil
}

// shallowCopy returns a copy of a history, which may be nil, that shares the histories of its programs.
func shallowCopy(stored *nodev1.SchemaHistory) *nodev1.SchemaHistory {
	programs := make(map[string]*nodev1.ProgramHistory, len(stored.GetPrograms())+1)
	maps.Copy(programs, stored.GetPrograms())
	return &nodev1.SchemaHistory{Programs: programs, Nodes: stored.GetNodes(), Revision: stored.GetRevision(), Incomplete: stored.GetIncomplete()}
}

// sizeOf returns the size of a history in which only one program is being changed. It does not measure the others again.
func sizeOf(stored *nodev1.SchemaHistory, changed string) int {
	proto.Size(stored.GetPrograms()[changed]) // this renews its cached size
	return proto.MarshalOptions{UseCachedSize: true}.Size(shallowCopy(stored))
}

// Lacking returns the history with a note that it lacks a version.
func (h *History) Lacking() *History {
	stored := cmp.Or(proto.CloneOf(h.Stored()), &nodev1.SchemaHistory{})
	stored.Incomplete = true
	return Load(stored)
}

func isCurrent(d protoreflect.Descriptor) bool { return !IsRemoved(d) }

// succeed returns the history of a kind after a deploy. Its former history may be nil.
func succeed(was, is *nodev1.KindHistory) *nodev1.KindHistory {
	former := func(earlier, deployed, next map[string]string) map[string]string {
		all := map[string]string{}
		maps.Copy(all, earlier)
		maps.Copy(all, deployed)
		maps.DeleteFunc(all, func(name, _ string) bool { _, kept := next[name]; return kept })
		return all
	}
	old, next := was.GetSchema(), is.GetSchema()
	return &nodev1.KindHistory{
		Schema: next, Stored: is.GetStored(),
		FormerCommands: former(was.GetFormerCommands(), keyNames(old), keyNames(next)),
		FormerTables:   former(was.GetFormerTables(), old.GetOptions().GetTables(), next.GetOptions().GetTables()),
		FormerJournals: former(was.GetFormerJournals(), old.GetJournals(), next.GetJournals()),
	}
}

// evicted names an empty program, which no app can be. It is in the history once a removed app has been evicted.
const evicted = "(evicted)"

// evict forgets removed apps until a history fits into MaxBytes.
func evict(stored *nodev1.SchemaHistory, changed string) {
	excess := sizeOf(stored, changed) - MaxBytes
	if excess <= 0 {
		return
	}
	marker := map[string]*nodev1.ProgramHistory{evicted: {}}
	excess += proto.Size(&nodev1.SchemaHistory{Programs: marker})
	for _, name := range slices.Sorted(maps.Keys(stored.GetPrograms())) {
		if p := stored.GetPrograms()[name]; excess > 0 && p.GetFingerprint() == 0 && name != evicted {
			excess -= proto.Size(p) + len(name)
			delete(stored.GetPrograms(), name)
			maps.Copy(stored.GetPrograms(), marker)
		}
	}
}

// shrink keeps a history within MaxBytes. It forgets the removed apps first, then what the named program has
// removed, and then that program's messages and kinds.
func shrink(stored *nodev1.SchemaHistory, name string) {
	full := func() bool {
		over := sizeOf(stored, name) > MaxBytes
		stored.Incomplete = stored.GetIncomplete() || over
		return over
	}
	evict(stored, name)
	if p := stored.GetPrograms()[name]; p != nil && full() {
		maps.DeleteFunc(p.GetKinds(), func(_ string, kind *nodev1.KindHistory) bool { return kind.GetRemoved() })
		p.Removed, p.Unsettled = nil, nil
		if full() {
			p.Descriptors = nil
		}
		if full() {
			p.Kinds = nil
		}
	}
}

// source is the part of one program's history that describes the data of the kinds in a new version.
type source struct {
	kinds    map[string]*nodev1.KindHistory
	messages messageSet
	removed  map[string]string
}

// sources returns a program's history, and then what other programs know about those of the kinds that they
// had last.
func (h *History) sources(name string, kinds []string) ([]source, error) {
	moved := map[string]map[string]*nodev1.KindHistory{}
	for _, kind := range kinds {
		if was, owner := h.Kind(kind); was != nil && owner != name {
			if moved[owner] == nil {
				moved[owner] = map[string]*nodev1.KindHistory{}
			}
			moved[owner][kind] = was
		}
	}
	var all []source
	for _, owner := range append([]string{name}, slices.Sorted(maps.Keys(moved))...) {
		p := h.program(owner)
		messages, err := p.messages()
		if err != nil {
			return nil, fmt.Errorf("decode the history of schemas: %w", err)
		}
		from := source{p.GetKinds(), messages, p.GetRemoved()}
		if owner != name {
			from.kinds, from.messages = moved[owner], messageSet{}
			for _, kind := range from.kinds {
				maps.Copy(from.messages, messages.storedBy(kind))
			}
		}
		all = append(all, from)
	}
	return all, nil
}

// storedBy returns the messages that a kind's data may contain.
func (s messageSet) storedBy(kind *nodev1.KindHistory) messageSet {
	found := messageSet{}
	for _, name := range slices.Concat(kind.GetStored(), slices.Collect(maps.Keys(kind.GetFormerCommands())),
		slices.Collect(maps.Values(kind.GetFormerTables())), slices.Collect(maps.Values(kind.GetFormerJournals()))) {
		found.add(s[protoreflect.FullName(name)])
	}
	return found
}

// pair holds the name of a message in the history, and the message with which a new version reads its data.
type pair struct {
	deployed protoreflect.FullName
	next     protoreflect.MessageDescriptor
}

// pairs pairs each new message with the one of the same name, and each renamed command with the commands
// that shared its idempotency keys.
func (from source) pairs(kinds map[string]*nodev1.KindHistory, messages messageSet) (pairs []pair) {
	for _, name := range slices.Sorted(maps.Keys(messages)) {
		if !messages[name].IsMapEntry() { // it is compared as a part of the map's field
			pairs = append(pairs, pair{name, messages[name]})
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		deployed, earlier, next := keyNames(from.kinds[kind].GetSchema()), from.kinds[kind].GetFormerCommands(), keyNames(kinds[kind].GetSchema())
		for _, command := range slices.Sorted(maps.Keys(next)) {
			if _, known := deployed[command]; known || next[command] == "" {
				continue
			}
			for _, old := range []map[string]string{deployed, earlier} {
				if former := keyedAs(old, next[command]); len(former) > 0 {
					pairs = append(pairs, pair{protoreflect.FullName(former[0]), messages[protoreflect.FullName(command)]})
					break
				}
			}
		}
	}
	return pairs
}

// keyedAs returns the commands whose keys are stored under a name, sorted.
func keyedAs(keyNames map[string]string, name string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(keyNames)), func(command string) bool { return keyNames[command] != name })
}

// member names a field or an enum value by its number, as in "field 3 of shop.v1.Order".
func member[N protoreflect.FieldNumber | protoreflect.EnumNumber](number N, of protoreflect.Descriptor) string {
	if _, enum := of.(protoreflect.EnumDescriptor); enum {
		return fmt.Sprintf("value %d of %s", number, of.FullName())
	}
	return fmt.Sprintf("field %d of %s", number, of.FullName())
}

// members maps the selected fields of the messages to their names and encodings, and the selected values of
// their enums to their names. [member] gives the keys.
func members(messages messageSet, selected func(protoreflect.Descriptor) bool) map[string]string {
	all := map[string]string{}
	for _, m := range messages {
		for i := 0; i < m.Fields().Len() && !m.IsMapEntry(); i++ {
			f := m.Fields().Get(i)
			if selected(f) {
				all[member(f.Number(), m)] = fmt.Sprintf("%s (%s)", f.Name(), encoding(f))
			}
			for j, enum := 0, fieldtype.Element(f).Enum(); enum != nil && j < enum.Values().Len(); j++ {
				if v := enum.Values().Get(j); selected(v) {
					all[member(v.Number(), enum)] = string(v.Name())
				}
			}
		}
	}
	return all
}

func fingerprint(m proto.Message) (uint64, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	hash := sha256.Sum256(encoded)
	return binary.BigEndian.Uint64(hash[:]), err
}
