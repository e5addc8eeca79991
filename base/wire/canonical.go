package wire

import (
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"
)

// ProtoMethods lets proto.Marshal copy the bytes of a view, if it would write the same ones. Most encodings are like that.
func (m *root) ProtoMethods() *protoiface.Methods {
	if m.layout.isCanonical(m.data) {
		return &copyingMethods
	}
	return &methods
}

// methods spares proto.Marshal a search for required fields.
var methods = protoiface.Methods{ //nolint:gochecknoglobals // a constant table
	CheckInitialized: func(protoiface.CheckInitializedInput) (protoiface.CheckInitializedOutput, error) {
		return protoiface.CheckInitializedOutput{}, nil
	},
}

var copyingMethods = protoiface.Methods{ //nolint:gochecknoglobals // a constant table
	Flags:            protoiface.SupportMarshalDeterministic,
	CheckInitialized: methods.CheckInitialized,
	Marshal: func(in protoiface.MarshalInput) (protoiface.MarshalOutput, error) {
		return protoiface.MarshalOutput{Buf: append(in.Buf, in.Message.(*root).data...)}, nil
	},
}

// rankOf returns the place of a field in the deterministic encoding, which puts each oneof after the other fields. The
// fields of a oneof share their rank.
func rankOf(d protoreflect.FieldDescriptor) int {
	if oneof := d.ContainingOneof(); oneof != nil && !oneof.IsSynthetic() {
		return int(protowire.MaxValidNumber) + 1 + oneof.Index()
	}
	return int(d.Number())
}

// isCanonical reports whether viewable data is certainly the deterministic encoding of its message. It does not try to
// find that out for maps.
func (l *layout) isCanonical(data []byte) bool {
	for at, rank := 0, 0; at < len(data); {
		r := recordAt(data, at)
		f, content := l.field(r.number), data[r.content:r.end]
		if f == nil || f.isMap || f.rank < rank || f.rank == rank && (!f.isList || f.isPacked) || r.value-at != protowire.SizeTag(r.number) ||
			r.wire == protowire.BytesType && r.content-r.value != protowire.SizeVarint(uint64(len(content))) {
			return false
		}
		if packed := r.wire != f.wire; packed != f.isPacked || packed && len(content) == 0 || !f.isCanonical(content) {
			return false
		}
		at, rank = r.end, f.rank
	}
	return true
}

// isCanonical reports whether an encoder would write the values in a record's content in the same way.
func (f *field) isCanonical(content []byte) bool {
	keepsZero := f.presence || f.isList
	if f.message != nil {
		return f.message.isCanonical(content)
	}
	if f.wire == protowire.BytesType {
		return keepsZero || len(content) > 0
	}
	for len(content) > 0 {
		v, zero := f.decode(content)
		size := protowire.ConsumeFieldValue(0, f.wire, content)
		if zero && !keepsZero || f.kind == protoreflect.FloatKind && math.IsNaN(v.Float()) { // decoding can change a NaN
			return false
		}
		if n, _ := protowire.ConsumeVarint(content); f.wire == protowire.VarintType && (size != protowire.SizeVarint(n) || !f.holds(n)) {
			return false
		}
		content = content[size:]
	}
	return true
}

// holds reports whether decoding keeps all the bits of a varint.
func (f *field) holds(n uint64) bool {
	switch f.kind {
	case protoreflect.BoolKind:
		return n <= 1
	case protoreflect.EnumKind, protoreflect.Int32Kind:
		return n == uint64(int32(n))
	case protoreflect.Sint32Kind, protoreflect.Uint32Kind:
		return n <= math.MaxUint32
	default:
		return true
	}
}
