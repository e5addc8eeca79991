package model

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/fieldtype"
	"writ/base/wire"
)

// FingerprintAlgorithm is the algorithm version stored with every fingerprint. Any change to the computation
// needs a new version.
const FingerprintAlgorithm = 1

// maxAnyDepth limits how many nested google.protobuf.Any messages are unpacked. Each level is decoded again, so
// without a limit a small message could be expensive.
const maxAnyDepth = 16

const anyName protoreflect.FullName = "google.protobuf.Any"

// Fingerprint returns a SHA-256 hash of a command's type and populated fields. It does not depend on the
// serialized bytes, which differ between languages and even between two calls in one process.
//
// Fields are hashed in order of their numbers, and map entries in order of their keys. A zero value is hashed
// only if its field has explicit presence. A message in an Any is hashed by content if its type is linked
// into the binary, and by its bytes otherwise. Unknown fields are ignored, so refuse them first with
// [UnknownField]. In a JSON field, white space and the order of keys do not count.
func Fingerprint(command proto.Message) []byte { return new(walker).command(command) }

// Fingerprints returns the command's [Fingerprint]. If the command contains a google.protobuf.Any that could
// be unpacked, it appends a second fingerprint, in which the Any is hashed as raw bytes. A binary that lacks
// the message type inside the Any can still match that second fingerprint.
//
// Hashing every Any as bytes would not do: a client that serializes it again for a retry may reorder its maps.
func Fingerprints(command proto.Message) []byte {
	w := walkers.Get().(*walker)
	w.opened = nil
	sum := w.command(command)
	defer walkers.Put(w) // not after a panic, which leaves it in the middle of a message
	if len(w.opened) == 0 {
		return sum
	}
	return append(sum, (&walker{opaque: w.opened}).command(command)...)
}

// walkers holds the walkers of [Fingerprints], which every command needs. They keep no reference to a command.
var walkers = sync.Pool{New: func() any { return new(walker) }} //nolint:gochecknoglobals // a cache

// maxTypesTried limits the work of SameCommand. A fingerprint depends on which of the types in the command's
// Any fields were linked into the binary that computed it. SameCommand therefore tries every combination of
// missing types, but only among the first maxTypesTried types.
const maxTypesTried = 4

// SameCommand reports whether the stored fingerprint matches the command. The fingerprint may come from
// [Fingerprint] or [Fingerprints], even in a binary that has different message types linked in.
func SameCommand(command proto.Message, stored []byte) bool {
	matches := func(w *walker) bool {
		sum := w.command(command)
		return bytes.HasPrefix(stored, sum) || bytes.HasSuffix(stored, sum)
	}
	own := new(walker)
	if matches(own) || len(own.opened) > 0 && matches(&walker{opaque: own.opened}) {
		return true
	}
	// The stored fingerprint may come from a binary that linked only some of the types in the command's Any
	// fields. Try each combination of missing types.
	types := own.opened[:min(len(own.opened), maxTypesTried)]
	for lacking := 1; lacking < 1<<len(types); lacking++ {
		w := new(walker)
		for i, name := range types {
			if lacking>>i&1 == 1 {
				w.opaque = append(w.opaque, name)
			}
		}
		if matches(w) {
			return true
		}
	}
	return false
}

func (w *walker) command(command proto.Message) []byte {
	if w.sum == nil {
		w.sum, w.fields, w.push = sha256.New(), w.firstFields[:0], w.pushField
	}
	w.sum.Reset()
	m := command.ProtoReflect()
	w.text(string(m.Descriptor().FullName()))
	w.message(m, 0)
	w.flush()
	return w.sum.Sum(make([]byte, 0, sha256.Size+8)) // the runtime appends a few bytes
}

// walker writes a message to a hash in an unambiguous encoding: numbers take eight bytes, strings follow
// their length, and the field number 0 ends a message.
type walker struct {
	sum hash.Hash
	// buf collects small writes. Its first used bytes have not been hashed yet.
	buf  [64]byte
	used int

	// fields is a stack of the populated fields of the messages that are being hashed. It and push, which is bound once,
	// save three allocations for each element of a list.
	fields      []protoreflect.FieldDescriptor
	firstFields [6]protoreflect.FieldDescriptor
	push        func(protoreflect.FieldDescriptor, protoreflect.Value) bool

	opaque []string // types that are hashed as raw bytes when found in an Any, as if they were not linked in
	opened []string // types that were found in an Any and unpacked
}

func (w *walker) number(n uint64) {
	if w.used > len(w.buf)-8 {
		w.flush()
	}
	binary.BigEndian.PutUint64(w.buf[w.used:], n)
	w.used += 8
}

func (w *walker) flush() {
	w.sum.Write(w.buf[:w.used]) // a hash never fails
	w.used = 0
}

func (w *walker) text(s string) {
	w.number(uint64(len(s)))
	for s != "" { // in pieces, because converting the whole text to bytes would allocate
		if w.used == len(w.buf) {
			w.flush()
		}
		n := copy(w.buf[w.used:], s)
		w.used, s = w.used+n, s[n:]
	}
}

func (w *walker) pushField(fd protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
	w.fields = append(w.fields, fd)
	return true
}

func (w *walker) message(m protoreflect.Message, depth int) {
	if m.Descriptor().FullName() == anyName {
		w.any(m, depth)
		return
	}
	outer := len(w.fields)
	m.Range(w.push)
	slices.SortFunc(w.fields[outer:], compareNumbers)
	for _, fd := range w.fields[outer:] {
		w.number(uint64(fd.Number()))
		v := m.Get(fd)
		switch {
		case fd.IsMap():
			w.entries(fd, v.Map(), depth)
		case fd.IsList():
			list := v.List()
			w.number(uint64(list.Len()))
			for i := range list.Len() {
				w.value(fd, list.Get(i), depth)
			}
		default:
			w.value(fd, v, depth)
		}
	}
	w.fields = w.fields[:outer]
	w.number(0)
}

// any hashes a google.protobuf.Any: first the name of the packed message's type, without the URL prefix, and
// then the packed message.
func (w *walker) any(m protoreflect.Message, depth int) {
	name, data := anyParts(m)
	w.text(name)
	content := anyContent(name, data)
	if content == nil || depth >= maxAnyDepth || slices.Contains(w.opaque, name) {
		w.number(0)
		w.text(string(data))
		return
	}
	if !slices.Contains(w.opened, name) {
		w.opened = append(w.opened, name)
	}
	w.number(1)
	w.message(content, depth+1)
}

func (w *walker) entries(fd protoreflect.FieldDescriptor, m protoreflect.Map, depth int) {
	keys := sortedKeys(m)
	w.number(uint64(len(keys)))
	for _, k := range keys {
		w.value(fd.MapKey(), k.Value(), depth)
		w.value(fd, m.Get(k), depth)
	}
}

// value hashes a field's value, or one element of its list or map.
func (w *walker) value(fd protoreflect.FieldDescriptor, v protoreflect.Value, depth int) {
	switch fieldtype.Element(fd).Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		w.message(v.Message(), depth)
	case protoreflect.StringKind:
		w.text(hashedText(fd, v.String()))
	case protoreflect.BytesKind:
		w.text(string(v.Bytes()))
	case protoreflect.BoolKind:
		if v.Bool() {
			w.number(1)
		} else {
			w.number(0)
		}
	case protoreflect.EnumKind:
		w.number(uint64(v.Enum()))
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		w.float(v.Float())
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind, protoreflect.Fixed32Kind, protoreflect.Fixed64Kind:
		w.number(v.Uint())
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Sint32Kind, protoreflect.Sint64Kind,
		protoreflect.Sfixed32Kind, protoreflect.Sfixed64Kind:
		w.number(uint64(v.Int()))
	}
}

// hashedText returns the canonical text of a JSON field, and any other string as it is.
func hashedText(fd protoreflect.FieldDescriptor, text string) string {
	// Most strings cannot be JSON with another spelling, which saves looking their type up.
	if text == "" || !strings.ContainsAny(text[:1], "{[\" \t\r\n") && text[len(text)-1] > ' ' || !fieldtype.Of(fd).IsJSON() {
		return text
	}
	canonical, err := fieldtype.CanonicalJSON(text)
	if err != nil {
		return text
	}
	return string(canonical)
}

// float hashes a floating-point number. All NaN values get the same hash.
func (w *walker) float(f float64) {
	if math.IsNaN(f) {
		f = math.NaN()
	}
	w.number(math.Float64bits(f))
}

// UnknownField searches a message, at any depth, for content that this binary does not know. That is an
// undeclared field number, an enum value that is neither declared nor reserved, an Any whose bytes do not
// match its type, or Anys that are nested too deeply to check. It returns the path to that content, such as
// "lines[2].7" for field number 7 in the third element of "lines". It ignores an Any whose type is not linked
// into the binary.
func UnknownField(m proto.Message) (path string, found bool) {
	if wire.IsDeclared(m) {
		return "", false
	}
	path = unknownIn(m.ProtoReflect(), 0)
	return strings.TrimPrefix(path, "."), path != ""
}

func unknownIn(m protoreflect.Message, depth int) string {
	if raw := m.GetUnknown(); len(raw) > 0 {
		number, _, n := protowire.ConsumeTag(raw)
		if n < 0 {
			return ".?"
		}
		return "." + protoreflect.ValueOfInt32(int32(number)).String()
	}
	if m.Descriptor().FullName() == anyName {
		return unknownInAny(m, depth)
	}
	if !hasMessageOrEnum(m.Descriptor()) {
		return ""
	}
	for _, fd := range populated(m) {
		if path := unknownInField(fd, m.Get(fd), depth); path != "" {
			return "." + fd.TextName() + path
		}
	}
	return ""
}

// hasMessageOrEnum reports whether the message type d has message fields, enum fields or extensions. Only
// those can contain nested unknown fields or unknown enum values.
func hasMessageOrEnum(d protoreflect.MessageDescriptor) bool {
	fields := d.Fields()
	for i := range fields.Len() {
		if fd := fields.Get(i); fd.Message() != nil || fd.Enum() != nil {
			return true
		}
	}
	return d.ExtensionRanges().Len() > 0
}

func unknownInField(fd protoreflect.FieldDescriptor, v protoreflect.Value, depth int) string {
	element := fd
	if fd.IsMap() {
		element = fd.MapValue()
	}
	switch {
	case element.Message() == nil && element.Enum() == nil:
	case fd.IsMap():
		entries := v.Map()
		for _, k := range sortedKeys(entries) {
			if path := unknownInValue(element, entries.Get(k), depth); path != "" {
				return "[" + k.String() + "]" + path
			}
		}
	case fd.IsList():
		for i := range v.List().Len() {
			if path := unknownInValue(element, v.List().Get(i), depth); path != "" {
				return "[" + strconv.Itoa(i) + "]" + path
			}
		}
	default:
		return unknownInValue(element, v, depth)
	}
	return ""
}

// unknownInValue returns the path of the first unknown field or enum value within v, which is a single
// message or enum value. It returns "" if there is none.
func unknownInValue(fd protoreflect.FieldDescriptor, v protoreflect.Value, depth int) string {
	enum := fd.Enum()
	if enum == nil {
		return unknownIn(v.Message(), depth)
	}
	if enum.IsPlaceholder() || enum.Values().ByNumber(v.Enum()) != nil || enum.ReservedRanges().Has(v.Enum()) {
		return ""
	}
	return " (enum value " + strconv.Itoa(int(v.Enum())) + ")"
}

func unknownInAny(m protoreflect.Message, depth int) string {
	name, data := anyParts(m)
	if name == "" && len(data) == 0 {
		return ""
	}
	at := ".(" + name + ")"
	if depth >= maxAnyDepth {
		return at
	}
	content := anyContent(name, data)
	if content == nil {
		if _, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(name)); err == nil {
			return at // the bytes are not a message of this type
		}
		return ""
	}
	if path := unknownIn(content, depth+1); path != "" {
		return at + path
	}
	return ""
}

// anyParts returns the type name and the bytes of an Any. It works for generated and dynamic messages.
func anyParts(m protoreflect.Message) (name string, data []byte) {
	fields := m.Descriptor().Fields()
	url := m.Get(fields.ByNumber(1)).String()
	return url[strings.LastIndexByte(url, '/')+1:], m.Get(fields.ByNumber(2)).Bytes()
}

// anyContent decodes the message in an Any. It returns nil if that is not possible.
func anyContent(name string, data []byte) protoreflect.Message {
	t, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(name))
	if err != nil {
		return nil
	}
	m := t.New()
	if proto.Unmarshal(data, m.Interface()) != nil {
		return nil
	}
	return m
}

// populated returns the fields that are set in a message, sorted by number.
func populated(m protoreflect.Message) []protoreflect.FieldDescriptor {
	fields := make([]protoreflect.FieldDescriptor, 0, 8)
	m.Range(func(fd protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		fields = append(fields, fd)
		return true
	})
	slices.SortFunc(fields, compareNumbers)
	return fields
}

func compareNumbers(a, b protoreflect.FieldDescriptor) int {
	return cmp.Compare(a.Number(), b.Number())
}

func sortedKeys(m protoreflect.Map) []protoreflect.MapKey {
	keys := make([]protoreflect.MapKey, 0, m.Len())
	m.Range(func(k protoreflect.MapKey, _ protoreflect.Value) bool {
		keys = append(keys, k)
		return true
	})
	slices.SortFunc(keys, compareKeys)
	return keys
}

// compareKeys orders the keys of one map, which are all of one type.
func compareKeys(a, b protoreflect.MapKey) int {
	switch x := a.Interface().(type) {
	case bool:
		switch {
		case x == b.Bool():
			return 0
		case x:
			return 1
		default:
			return -1
		}
	case int32, int64:
		return cmp.Compare(a.Int(), b.Int())
	case uint32, uint64:
		return cmp.Compare(a.Uint(), b.Uint())
	default:
		return bytes.Compare([]byte(a.String()), []byte(b.String()))
	}
}

// Renamed returns a read-only view of a message that reports a different full name. A command's fingerprint
// includes its name, so a command that has been renamed needs this view to keep the same fingerprints.
func Renamed(m proto.Message, name string) proto.Message {
	if string(proto.MessageName(m)) == name {
		return m
	}
	return renamed{m.ProtoReflect(), protoreflect.FullName(name)}
}

type renamed struct {
	protoreflect.Message
	name protoreflect.FullName
}

func (r renamed) ProtoReflect() protoreflect.Message { return r }

func (r renamed) Descriptor() protoreflect.MessageDescriptor {
	return renamedDescriptor{r.Message.Descriptor(), r.name}
}

type renamedDescriptor struct {
	protoreflect.MessageDescriptor
	name protoreflect.FullName
}

func (d renamedDescriptor) FullName() protoreflect.FullName { return d.name }

// DropReserved is like [UnknownField], but for a stored message. It first removes, at any depth, the fields
// whose numbers are reserved in the message's type. An older binary wrote those fields, so they are safe to
// drop. Any other unknown field may come from a newer binary, and must not be lost.
func DropReserved(m proto.Message) (unknown string, found bool) {
	if _, found := UnknownField(m); !found {
		return "", false
	}
	_ = protorange.Range(m.ProtoReflect(), func(at protopath.Values) error { // only the callback could fail
		if m, ok := at.Index(-1).Value.Interface().(protoreflect.Message); ok && len(m.GetUnknown()) > 0 {
			m.SetUnknown(withoutReserved(m.GetUnknown(), m.Descriptor().ReservedRanges()))
		}
		return nil
	})
	return UnknownField(m)
}

func withoutReserved(raw []byte, reserved protoreflect.FieldRanges) (kept []byte) {
	for len(raw) > 0 {
		number, _, n := protowire.ConsumeField(raw)
		if n < 0 {
			return append(kept, raw...)
		}
		if !reserved.Has(number) {
			kept = append(kept, raw[:n]...)
		}
		raw = raw[n:]
	}
	return kept
}
