package wire_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/apipb"

	"writ/actors/apps/manifest"
	"writ/actors/apps/stored"
	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/testutil"
	"writ/base/wire"
)

const source = `syntax = "proto3"; package t; import "writ/schema/v1/options.proto";
import "google/protobuf/duration.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
enum Side { BUY = 0; SELL = 1; }
message Line { string sku = 1; int64 qty = 2; string price = 3 [(writ.schema.v1.field) = {type: DECIMAL, default: "0", given: true}]; }
message Shop { repeated Line lines = 1; map<string, Line> by_name = 2; repeated int32 counts = 3; }
message Flat {
	oneof choice { string text = 1; Line item = 2; } Flat next = 30; repeated Flat others = 3; Numbers numbers = 4; repeated Line lines = 5;
	oneof other { bool flag = 7; google.protobuf.Duration trial = 6; } google.protobuf.Timestamp at = 8; google.protobuf.Int64Value count = 9;
	string data = 10 [(writ.schema.v1.field).type = JSON]; repeated string names = 11; bytes blob = 12; optional bytes key = 13;
}
message Numbers {
	bool a = 16; int32 b = 1; sint32 c = 2; uint32 d = 3; int64 e = 4; sint64 f = 5; uint64 g = 6; fixed32 h = 7; sfixed32 i = 8; fixed64 j = 9;
	sfixed64 k = 10; float l = 11; double m = 12; Side side = 13; optional int32 p = 14; repeated double u = 15; repeated Side sides = 17;
}
message All {
	All next = 1; repeated All others = 2; map<string, All> named = 3; Line line = 4 [(writ.schema.v1.field).default_if_unset = true];
	bool a = 5; int32 b = 6; sint32 c = 7; uint32 d = 8; int64 e = 9; sint64 f = 10; uint64 g = 11; fixed32 h = 12; sfixed32 i = 13;
	fixed64 j = 14; sfixed64 k = 15; float l = 16; double m = 17; string n = 18; bytes o = 19; Side side = 20;
	optional int32 p = 21; optional string q = 22; optional bytes r = 23; optional sint64 s = 24 [(writ.schema.v1.field).default_if_unset = true];
	repeated sint32 t = 25; repeated double u = 26; repeated fixed32 v = 27; repeated Side sides = 28; repeated bytes w = 29;
	map<int32, Side> x = 30; map<bool, bytes> y = 31; map<sfixed64, float> z = 32; map<uint64, Line> lines = 33;
	oneof choice { string text = 34; Line item = 35; bool flag = 36; string cost = 37 [(writ.schema.v1.field).type = DECIMAL]; }
	repeated string prices = 38 [(writ.schema.v1.field) = {type: DECIMAL, default: "0"}];
	map<string, string> days = 39 [(writ.schema.v1.field).type = DATE];
	string id = 40 [(writ.schema.v1.field) = {type: UUID, required: true}];
	string size = 41 [(writ.schema.v1.field) = {members: [{value: "", former_names: "none"}, {value: "S", former_names: "small"}]}];
	optional string tax = 42 [(writ.schema.v1.field) = {type: DECIMAL, default: "0", default_if_unset: true}];
	string data = 43 [(writ.schema.v1.field).type = JSON]; repeated string notes = 44 [(writ.schema.v1.field).type = JSON];
	google.protobuf.Duration trial = 45 [(writ.schema.v1.field) = {default_if_unset: true, given: true}];
	google.protobuf.Timestamp at = 46; int64 safe = 1000 [(writ.schema.v1.field).type = SAFE_INTEGER];
}`

// types returns the messages of the source, as a node has them.
func types(tb testing.TB) stored.Types {
	tb.Helper()
	quoted, _ := json.Marshal(source) // a string always encodes
	app, err := manifest.Parse([]byte(`{"app": "t", "protos": {"t.proto": ` + string(quoted) + `}, "kinds": [{"name": "k", "state": "t.All", "events": ["t.Shop", "t.Flat"]}]}`))
	if err != nil {
		tb.Fatal(err)
	}
	known := new(protoregistry.Types)
	for _, name := range []string{"t.All", "t.Shop", "t.Flat"} {
		if err := known.RegisterMessage(app.Message(name)); err != nil {
			tb.Fatal(err)
		}
	}
	return stored.Types{Types: known}
}

func typeOf(all stored.Types, name protoreflect.FullName) protoreflect.MessageType {
	t, _ := all.FindMessageByName(name)
	return t
}

// generator writes encodings as no library would: in any order, with repeated fields, explicit zeros, and long varints.
// If sloppy is set, it also writes unknown fields, wrong wire types, and messages in several parts.
type generator struct {
	*rand.Rand
	sloppy bool
}

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g generator) message(of protoreflect.MessageDescriptor, depth int) (data []byte) {
	var seen []protoreflect.FieldDescriptor
	for range g.IntN(1 + 3*depth*depth) {
		f := of.Fields().Get(g.IntN(of.Fields().Len()))
		if f.Message() != nil && f.Cardinality() != protoreflect.Repeated && slices.Contains(seen, f) && (!g.sloppy || g.IntN(10) > 0) {
			continue
		}
		seen = append(seen, f)
		for range pick(g, 1, 1, 1, 3) {
			data = g.record(data, f, depth)
			if f.Cardinality() != protoreflect.Repeated {
				break
			}
		}
		if g.sloppy && g.IntN(30) == 0 {
			data = protowire.AppendVarint(protowire.AppendTag(data, pick(g, 99, 99, 99, 5000, f.Number()), protowire.VarintType), 1)
		}
	}
	return data
}

func (g generator) record(data []byte, f protoreflect.FieldDescriptor, depth int) []byte {
	typ, value := g.value(f, depth)
	if f.IsList() && typ != protowire.BytesType && g.IntN(2) == 0 {
		var packed []byte
		for range g.IntN(4) {
			_, value = g.value(f, depth)
			packed = append(packed, value...)
		}
		typ, value = protowire.BytesType, protowire.AppendBytes(nil, packed)
	}
	return append(protowire.AppendTag(data, f.Number(), typ), value...)
}

func (g generator) value(f protoreflect.FieldDescriptor, depth int) (protowire.Type, []byte) {
	n := pick(g, 0, 0, 1, 2, 300, 1<<31, 1<<32, 1<<63, math.MaxUint64, g.Uint64())
	switch f.Kind() {
	case protoreflect.MessageKind:
		if f.IsMap() {
			depth = max(depth, 2)
		}
		return protowire.BytesType, protowire.AppendBytes(nil, g.message(f.Message(), max(0, depth-1)))
	case protoreflect.StringKind, protoreflect.BytesKind:
		return protowire.BytesType, protowire.AppendString(nil, pick(g, "", "0", "1.50", "-0.5", "+01.", "1.0E+3", "small", "none", "S", "<é>", "20260105",
			"{123E4567-e89b-12d3-a456-426614174000}", `{"b": [1.0, {}], "a": "<\u00e9"}`, " [ ] ", strings.Repeat("x", 200)))
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type, protowire.AppendFixed32(nil, uint32(n))
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type, protowire.AppendFixed64(nil, n)
	default:
	}
	if !g.sloppy && f.Enum() != nil || f.ContainingMessage().FullName().Parent() == "google.protobuf" {
		n %= 2
	}
	if n < 0x80 && g.IntN(4) == 0 {
		return protowire.VarintType, []byte{0x80 | byte(n), 0}
	}
	return protowire.VarintType, protowire.AppendVarint(nil, n)
}

func encode(tb testing.TB, m proto.Message) []byte {
	tb.Helper()
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		tb.Fatal(err)
	}
	return data
}

// compare checks that everything that a node derives from a message is the same as with dynamicpb and copies.
func compare(t *testing.T, all stored.Types, data []byte) (viewed bool) {
	t.Helper()
	of := typeOf(all, "t.All")
	want, invalid := wire.Expand(of.Descriptor(), data)
	got, err := wire.Decode(of, data)
	if (err == nil) != (invalid == nil) {
		t.Fatalf("%x: the error is %v, want %v", data, err, invalid)
	}
	if err != nil {
		return false
	}
	same := func(what string, got, want []byte) {
		t.Helper()
		if !bytes.Equal(got, want) {
			t.Fatalf("%x: %s is\n%q, want\n%q", data, what, got, want)
		}
	}
	same("the encoding", encode(t, got), encode(t, want))
	same("the clone", encode(t, proto.Clone(got)), encode(t, want))
	same("the fingerprint", model.Fingerprints(got), model.Fingerprints(want))
	gotPath, _ := model.UnknownField(got)
	wantPath, unknown := model.UnknownField(want)
	same("the unknown field", []byte(gotPath), []byte(wantPath))
	if m, _ := wire.DecodeStored(of, data); unknown && wire.IsView(m) {
		t.Fatalf("%x: %s cannot be dropped", data, wantPath)
	}
	if got, want := fieldtype.CheckInput(got), fieldtype.CheckInput(want); len(got) != len(want) { // the paths depend on the order of maps
		t.Fatalf("%x: the violations are %v, want %v", data, got, want)
	}
	normal := fieldtype.Normalized(want)
	gotNormal, _ := stored.Normalized(of.Descriptor(), data) // then nil
	same("the normalized encoding", gotNormal, encode(t, normal))
	for _, written := range []bool{false, true} {
		same("the respelled fingerprint", model.Fingerprint(fieldtype.Respelled(got, written)), model.Fingerprint(respelled(want, written)))
	}
	for _, o := range []protojson.MarshalOptions{{UseProtoNames: true, EmitDefaultValues: true}, {EmitUnpopulated: true}, {}} {
		gotText, err := all.Text(&anypb.Any{TypeUrl: "t.All", Value: data}, o)
		wantText, invalid := commandjson.Marshal(o, normal)
		if (err == nil) != (invalid == nil) {
			t.Fatalf("%x: the error of its JSON is %v, want %v", data, err, invalid)
		}
		same("the JSON", gotText, wantText)
	}
	return wire.IsView(got)
}

// respelled is fieldtype.Respelled on a copy, as 0.13.0 has computed it.
func respelled(command proto.Message, written bool) proto.Message {
	command = proto.Clone(command)
	_ = protorange.Range(command.ProtoReflect(), func(at protopath.Values) error { // only the callback could fail
		m, ok := at.Index(-1).Value.Interface().(protoreflect.Message)
		for i := 0; ok && i < m.Descriptor().Fields().Len(); i++ {
			d := m.Descriptor().Fields().Get(i)
			switch f := fieldtype.Of(d); {
			case !f.GetGiven(), m.Has(d) == written:
			case written && f.IsText():
				m.Set(d, protoreflect.ValueOfString(f.GetDefault()))
			case written:
				m.Mutable(d)
			case f.IsText() && m.Get(d).String() == f.GetDefault(), !f.IsText() && proto.Size(m.Get(d).Message().Interface()) == 0:
				m.Clear(d)
			}
		}
		return nil
	})
	return command
}

func TestViewsReadLikeDecodedMessages(t *testing.T) {
	t.Parallel()
	all := types(t)
	for _, seed := range testutil.Seeds(4) {
		t.Log("seed", seed)
		random := rand.New(rand.NewPCG(seed, 0))
		for i := range 100 {
			g := generator{random, i%2 == 1}
			data := g.message(typeOf(all, "t.All").Descriptor(), 3)
			if viewed := compare(t, all, data); !viewed && !g.sloppy {
				t.Fatalf("%x has no view", data)
			}
			if m, err := wire.Expand(typeOf(all, "t.All").Descriptor(), data); err == nil && i%4 == 0 {
				data = encode(t, m) // a view may copy this form, unless the change below spoils it
				compare(t, all, data)
			}
			if len(data) > 0 {
				data[g.IntN(len(data))] = byte(g.Uint32())
				compare(t, all, data)
			}
		}
	}
}

// TestResultsStayTheSame compares the fingerprints and the JSON of generated messages with those of 0.13.0.
func TestResultsStayTheSame(t *testing.T) {
	t.Parallel()
	const seed, want = 1, "7c437ceec0fbe80bd3e1b288"
	all, sum, g := types(t), sha256.New(), generator{rand.New(rand.NewPCG(seed, 0)), true}
	for range 1000 {
		data := g.message(typeOf(all, "t.All").Descriptor(), 3)
		if m, err := wire.Decode(typeOf(all, "t.All"), data); err == nil {
			_, _ = fmt.Fprintf(sum, "%v %v %v\n", model.Fingerprints(m), model.Fingerprint(fieldtype.Respelled(m, true)), model.Fingerprint(fieldtype.Respelled(m, false)))
			_, _ = fmt.Fprintf(sum, "%v\n", model.Fingerprint(fieldtype.PlainDecimals(m)))
		}
		text, _ := all.Text(&anypb.Any{TypeUrl: "t.All", Value: data}, protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}) // then nil
		text, _ = json.Marshal(text)                                                                                                           // protojson's white space varies
		_, _ = fmt.Fprintf(sum, "%s\n", text)
	}
	if got := fmt.Sprintf("%.12x", sum.Sum(nil)); got != want {
		t.Errorf("seed %d: the hash of the results is %s, want %s", seed, got, want)
	}
}

// A view copies its bytes only if they are those that an encoder writes. Short messages most often nearly are.
func TestShortMessagesAreEncodedAsUsual(t *testing.T) {
	t.Parallel()
	const seed = 2
	of, g := typeOf(types(t), "t.All").Descriptor(), generator{rand.New(rand.NewPCG(seed, 0)), false}
	for range 10_000 {
		data := g.message(of, 1+g.IntN(2))
		got, err := wire.Read(of, data)
		if want, _ := wire.Expand(of, data); err != nil || !bytes.Equal(encode(t, got), encode(t, want)) {
			t.Fatalf("seed %d: %x is encoded as %x, want %x (%v)", seed, data, encode(t, got), encode(t, want), err)
		}
	}
}

// A draft has the encoding of dynamicpb, also if the JSON gives zeros, nulls and empty lists.
func TestJSONIsEncodedAsUsual(t *testing.T) {
	t.Parallel()
	const seed = 3
	all, g := types(t), generator{rand.New(rand.NewPCG(seed, 0)), false}
	for i := range 1000 {
		of := typeOf(all, pick[protoreflect.FullName](g, "t.Flat", "t.Flat", "t.Flat", "t.Shop"))
		m, err := wire.Expand(of.Descriptor(), g.message(of.Descriptor(), 3))
		if err != nil {
			t.Fatal(err)
		}
		text, err := protojson.MarshalOptions{EmitUnpopulated: i%2 == 0}.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		fill := func(m proto.Message) error { // twice, as for a decimal that is written as a number
			return errors.Join(protojson.Unmarshal(text, m), protojson.Unmarshal(text, m))
		}
		got, err := wire.Build(of, wire.Tiny, fill)
		if err = errors.Join(err, fill(m)); err != nil || !bytes.Equal(got, encode(t, m)) {
			t.Fatalf("seed %d: %s is encoded as %x, want %x (%v)", seed, text, got, encode(t, m), err)
		}
	}
}

func TestMalformedMapIsAnError(t *testing.T) {
	t.Parallel()
	if _, err := wire.Decode(typeOf(types(t), "t.Shop"), []byte("\x12\x05\x0a\x01a\x08\x01")); err == nil {
		t.Error("a key with two wire types was read")
	}
}

func FuzzViews(f *testing.F) {
	all := types(f)
	for seed := range uint64(8) {
		f.Add(generator{rand.New(rand.NewPCG(seed, 0)), true}.message(typeOf(all, "t.All").Descriptor(), 2))
	}
	f.Fuzz(func(t *testing.T, data []byte) { compare(t, all, data) })
}

const elements = 20_000

// shop returns a t.Shop with a long list.
func shop() []byte { return bytes.Repeat([]byte("\x0a\x07\x0a\x03abc\x10\x01"), elements) }

// retained returns the heap that the result of a function holds.
func retained(build func() any) int64 {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	result := build()
	runtime.GC()
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(result)
	return int64(after.HeapAlloc) - int64(before.HeapAlloc)
}

func TestEstimates(t *testing.T) {
	dynamic, compiled := typeOf(types(t), "t.Shop"), new(apipb.Api).ProtoReflect().Type()
	var named []byte
	for i := range elements {
		named = protowire.AppendBytes(append(named, 0x12), fmt.Appendf(nil, "\x0a\x05%05d\x12\x02\x10\x01", i))
	}
	for name, c := range map[string]struct {
		of   protoreflect.MessageType
		data []byte
		most int64 // times the encoded size
	}{
		"a list":              {dynamic, shop(), 4},
		"a map":               {dynamic, named, 15},
		"packed numbers":      {dynamic, protowire.AppendBytes([]byte{0x1a}, make([]byte, 5*elements)), 10},
		"with unknown fields": {dynamic, append(shop(), 0x48, 1), 100},
		"compiled":            {compiled, bytes.Repeat([]byte("\x12\x03\x0a\x01a"), elements), 50},
	} {
		estimate, used := wire.StoredMemory(c.of, c.data), retained(func() any {
			m, err := wire.DecodeStored(c.of, c.data)
			if err != nil {
				t.Fatal(err)
			}
			return m
		})
		if used > estimate*5/4 || estimate > c.most*int64(len(c.data)) {
			t.Errorf("%s: %d bytes need %d, and the estimate is %d", name, len(c.data), used, estimate)
		}
	}
}

func BenchmarkLongList(b *testing.B) {
	all, data := types(b), shop()
	of := typeOf(all, "t.Shop")
	view := wire.View(of.Descriptor(), data)
	for name, run := range map[string]func(){
		"measure":     func() { wire.Measure(of.Descriptor(), data) },
		"fingerprint": func() { model.Fingerprints(view) },
		"normalize":   func() { encode(b, fieldtype.NormalizedView(view, nil)) },
		"json": func() {
			if _, err := all.Text(&anypb.Any{TypeUrl: "t.Shop", Value: data}, protojson.MarshalOptions{EmitDefaultValues: true}); err != nil {
				b.Fatal(err)
			}
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				run()
			}
		})
	}
}
