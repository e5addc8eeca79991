package activation

import (
	"cmp"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"writ/base/model"
	schemav1 "writ/proto/writ/schema/v1"
)

func command(t *testing.T, fields, text string) proto.Message {
	t.Helper()
	source := `syntax = "proto3"; import "google/protobuf/any.proto";
		message M { ` + fields + ` M in = 6; repeated M all = 7; map<string, M> by = 8; google.protobuf.Any any = 9; }`
	resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{"m.proto": source})}
	files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}).Compile(t.Context(), "m.proto")
	if err != nil {
		t.Fatal(err)
	}
	described := protodesc.ToFileDescriptorProto(files[0])
	if f := described.GetMessageType()[0].GetField()[0]; f.GetName() == "price" {
		f.Options = &descriptorpb.FieldOptions{}
		proto.SetExtension(f.GetOptions(), schemav1.E_Field, &schemav1.Field{Type: schemav1.Type_DECIMAL, Default: "0"})
	}
	file, err := protodesc.NewFile(described, protoregistry.GlobalFiles)
	if err != nil {
		t.Fatal(err)
	}
	m := dynamicpb.NewMessage(file.Messages().Get(0))
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestRetriesAcrossDeploys(t *testing.T) {
	t.Parallel()
	const (
		plain = "int64 n = 1; string s = 2;"
		one   = "optional int64 n = 1; string s = 2;"
		both  = "optional int64 n = 1; optional string s = 2;"
		list  = "optional int64 n = 1; repeated string s = 2;"
		union = "oneof u { int64 n = 1; string s = 2; }"
		deep  = `in {n: 0} all {n: 0} all {n: 1} by {key: "k" value {n: 0}} any {type_url: "t/google.protobuf.Empty"}`
	)
	// A row with a second payload must be told from the first. Without one, the first is repeated.
	for _, row := range [][4]string{
		{plain, one, `n: 0 s: "a"`},
		{one, plain, `n: 0 s: "a"`},
		{one, both, `n: 0 s: ""`},
		{both, one, `n: 0 s: ""`},
		{plain, one, deep},
		{one, plain, deep},
		{union, plain, `s: ""`},
		{"bytes b = 1;", "optional bytes b = 1;", `b: ""`},
		{one, list, `n: 0 s: "a" all {s: "b"}`},
		{plain, list, `n: 0 s: "a"`},
		{"M m = 1;", "repeated M m = 1;", `m {}`},
		{one, one, `s: "a"`, `n: 0 s: "a"`},
		{one, one, `n: 0 s: "a"`, `s: "a"`},
		{one, one, `all {n: 0} all {}`, `all {} all {n: 0}`},
		{union, union, `n: 0`, `s: ""`},
		{one, both, `n: 0 s: ""`, `s: ""`},
		{plain, one, `n: 0 s: "a"`, `n: 0 s: "b"`},
		{one, plain, `n: 0 s: "a"`, `n: 0 s: "b"`},
		{one, list, `s: "a"`, `s: "a" s: "a"`},
	} {
		first, retry := command(t, row[0], row[2]), command(t, row[1], cmp.Or(row[3], row[2]))
		stored := annotateDeclarations(model.Fingerprints(first), first)
		if !model.SameCommand(first, stored) {
			t.Errorf("%q: the note hides the fingerprint", row)
		}
		if same := sameButRedeclared(retry, stored); same != (row[3] == "") {
			t.Errorf("%q: same is %v", row, same)
		}
	}
	if sameButRedeclared(command(t, one, "n: 0"), model.Fingerprints(command(t, one, ""))) {
		t.Error("a key without a note takes zero for unset")
	}
}

// A typed client omits a decimal's zero until the field is required. A client that writes JSON may send it.
func TestADecimalBecomesRequired(t *testing.T) {
	t.Parallel()
	retry := command(t, "optional string price = 1; optional int64 n = 2;", `price: "0" n: 0`)
	for text, want := range map[string]bool{"": true, `price: "0"`: true, `price: "1"`: false} {
		first := command(t, "string price = 1; int64 n = 2;", text)
		if sameButRedeclared(retry, annotateDeclarations(model.Fingerprints(first), first)) != want {
			t.Errorf("after %q, same must be %v", text, want)
		}
	}
}
