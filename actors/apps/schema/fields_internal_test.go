package schema

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

func renewWith(t *testing.T, body string) protoreflect.MessageDescriptor {
	t.Helper()
	m, err := buildRenew(body)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// buildRenew returns the descriptor of a message named Renew. The parameter body is the content of its
// DescriptorProto, in the protobuf text format.
func buildRenew(body string) (protoreflect.MessageDescriptor, error) {
	syntax := "proto3"
	if strings.Contains(body, "REQUIRED") || strings.Contains(body, "default_value") {
		syntax = "proto2"
	}
	file := &descriptorpb.FileDescriptorProto{}
	if err := prototext.Unmarshal([]byte(`name: "a" syntax: "`+syntax+`" package: "writ.testing.v1" message_type {name: "Renew" `+body+`}`), file); err != nil {
		return nil, err
	}
	made, err := protodesc.NewFile(file, nil)
	if err != nil {
		return nil, err
	}
	return made.Messages().Get(0), nil
}

func TestCompareMessage(t *testing.T) {
	t.Parallel()
	const days, reserved = `field {name: "days" number: 1 type: TYPE_INT32}`, `reserved_range {start: 1 end: 2}`
	for _, tt := range []struct {
		old, next, says string
		breaks          bool
	}{
		{days, days, "", false},
		{"", days, "", false},
		{days, "", "stays reserved", false},
		{reserved, days, "reuses", true},
		{days, strings.Replace(days, "days", "n", 1), "renamed to n", false},
		{days, strings.Replace(days, "INT32", "INT64", 1), "from int32 to int64", false},
		{days, strings.Replace(days, "INT32", "SINT32", 1), "cannot read", true},
		{days, strings.Replace(days, "INT32", "INT32 label: LABEL_REPEATED", 1), "cannot read", true},
	} {
		got := compareMessage(renewWith(t, tt.old), renewWith(t, tt.next))
		if len(got) != min(1, len(tt.says)) || len(got) == 1 && (got[0].Breaks != tt.breaks || !strings.Contains(got[0].Text, tt.says)) {
			t.Errorf("from %q to %q: %+v", tt.old, tt.next, got)
		}
	}
}

func TestSchemaWalk(t *testing.T) {
	t.Parallel()
	field := func(name string, number int, rest string) string {
		return fmt.Sprintf(`field {name: %q number: %d type: TYPE_%s} `, name, number, rest)
	}
	enum := func(name, values string) string {
		return field("state", 1, `ENUM type_name: "`+name+`"`) + `enum_type {name: "` + name + `" value {name: "NONE" number: 0} ` + values + `}`
	}
	value := func(name string, number int) string { return fmt.Sprintf(`value {name: %q number: %d} `, name, number) }
	nested := func(name, body string) string {
		return field("in", 1, `MESSAGE type_name: "`+name+`"`) + `nested_type {name: "` + name + `" ` + body + `}`
	}
	const oneof, inOneof = `oneof_decl {name: "pay"} `, "STRING oneof_index: 0"
	a, b, paid := field("a", 1, "STRING"), field("b", 2, "STRING"), value("PAID", 1)
	both := oneof + field("a", 1, inOneof) + field("b", 2, inOneof)
	for _, tt := range []struct {
		old, next string
		want      []string // "!" marks a breaking change
	}{
		{enum("E", paid), enum("E", paid+value("ENDED", 2)), []string{"value 2 (ENDED) is new"}},
		{enum("E", paid), enum("E", ""), []string{"must still expect it"}},
		{enum("E", `reserved_range {start: 1 end: 1}`), enum("E", paid), []string{"!reuses a reserved number"}},
		{enum("E", paid), enum("E", value("SETTLED", 1)), []string{"renamed to SETTLED"}},
		{enum("E", paid), enum("E", value("DUE", 1)+value("PAID", 2)), []string{"!moves to number 2"}},
		{enum("E", value("DUE", 1)+value("PAID", 2)), enum("E", paid), []string{"!would be read as PAID", "!moves to number 1"}},
		{enum("E", paid), enum("F", value("PAID", 2)), []string{"check that stored values", "!Renew.F replaces it, value 1 (PAID) moves"}},
		{nested("M", a), nested("N", field("a", 1, "INT32")), []string{"check that stored values", "!Renew.N replaces it, field 1 (a) changes from string"}},
		{a + b, both, []string{"tells zero from unset", "tells zero from unset", "!now shares the oneof pay with field 1"}},
		{a, both, []string{"tells zero from unset", "is new in the oneof"}},
		{oneof + field("a", 1, inOneof), both, []string{"is new in the oneof"}},
		{both, oneof + field("a", 1, inOneof) + b, []string{"no longer tells", "no longer shares a oneof"}},
		{a + b, field("b", 1, "STRING") + field("a", 2, "STRING"), []string{"!moves to number 2", "!moves to number 1"}},
		{a + b, a + field("c", 2, "STRING") + field("b", 3, "STRING"), []string{"!(b) moves to number 3, so its stored values would be read as c"}},
		{a + b + field("c", 3, "STRING"), a + field("c", 2, "STRING") + `reserved_range {start: 3 end: 4}`, []string{"!(b) is removed, and", "!(c) moves to number 2"}},
		{field("a", 1, "INT64"), field("a", 3, "DOUBLE") + `reserved_range {start: 1 end: 2}`, []string{"!moves to number 3, so it loses"}},
		{field("a", 1, "INT64"), field("a", 1, "INT32"), []string{"!alters the stored values"}},
		{a, field("a", 1, `STRING json_name: "x"`), []string{"JSON name from a to x"}},
		{field("a", 1, "STRING label: LABEL_REPEATED"), a, []string{"!keeps only one"}},
		{a, field("a", 1, "STRING label: LABEL_REPEATED"), []string{"check that stored values"}},
		{field("a", 1, "BYTES"), a, []string{"!not UTF-8"}},
		{"", field("a", 1, "STRING label: LABEL_REQUIRED"), []string{"!becomes required"}},
		{field("a", 1, `INT32 default_value: "1"`), field("a", 1, `INT32 default_value: "2"`), []string{"!default from 1 to 2"}},
		{`reserved_range {start: 5 end: 536870912}`, field("a", 9, "STRING"), []string{"!reuses a reserved number"}},
		{`nested_type {name: "Line"}`, "", []string{"not in this version"}},
	} {
		wantChanges(t, "from "+tt.old+" to "+tt.next, changesAfter(t, withRenew(t, nil, renewWith(t, tt.old)), renewWith(t, tt.next)), tt.want...)
	}
	for _, tt := range []struct {
		versions, want []string
	}{
		{[]string{a + b, a, a + b}, nil},
		{[]string{a + b, a, a + field("c", 2, "STRING")}, []string{"!field 2 was b in an earlier version"}},
		{[]string{a + b, a, a + field("b", 2, "INT32")}, []string{"!cannot read stored values"}},
		{[]string{a + b, a, a + field("b", 3, "STRING"), a, a + b}, nil},
		{[]string{a + b, a, both}, []string{"tells zero", "tells zero", "!now shares the oneof", "is new in the oneof"}},
		{[]string{enum("E", paid), enum("E", ""), enum("E", value("BANNED", 1))}, []string{"!value 1 was PAID", "is new"}},
		{[]string{enum("E", paid), enum("F", ""), enum("F", value("BANNED", 1))}, []string{"!value 1 was PAID", "is new"}},
		{[]string{nested("M", a+b), nested("M", a), nested("N", a), nested("N", a+field("c", 2, "STRING"))}, []string{"!field 2 was b"}},
		{[]string{nested("M", a), "", nested("M", field("c", 1, "STRING"))}, []string{"!field 1 was a"}},
		{[]string{nested("M", a), "", enum("M", paid), enum("M", paid)}, nil},
	} {
		var h *History
		for _, version := range tt.versions[:len(tt.versions)-1] {
			h = withRenew(t, h, renewWith(t, version))
		}
		wantChanges(t, fmt.Sprint(tt.versions), changesAfter(t, h, renewWith(t, tt.versions[len(tt.versions)-1])), tt.want...)
	}
}

// withRenew adds a version that has only the given message to a history.
func withRenew(t *testing.T, h *History, m protoreflect.MessageDescriptor) *History {
	t.Helper()
	all := messageSet{}
	all.addNested(m.ParentFile().Messages())
	version, err := newVersion(nil, all)
	if err == nil {
		h, err = h.With("app", version)
	}
	if err != nil || len(h.program("app").GetRemoved()) > 0 {
		t.Fatalf("%v; only the names of %v are kept", err, h.program("app").GetRemoved())
	}
	return h
}

func changesAfter(t *testing.T, h *History, next protoreflect.MessageDescriptor) []Change {
	t.Helper()
	all, err := h.program("app").messages()
	if err != nil {
		t.Fatal(err)
	}
	w := newSchemaWalk()
	w.message(all[next.FullName()], next)
	w.removed(nil, all)
	return w.changes
}

// The history must describe the messages of every syntax as their own files do.
func TestHistoryKeepsEveryLinkedMessage(t *testing.T) {
	t.Parallel()
	linked := messageSet{}
	for file := range protoregistry.GlobalFiles.RangeFiles {
		linked.addNested(file.Messages())
	}
	version, err := newVersion(nil, linked)
	if err != nil {
		t.Fatal(err)
	}
	kept, err := decodeMessages(version.GetDescriptors())
	if err != nil || len(kept) != len(linked) {
		t.Fatalf("%d of %d messages: %v", len(kept), len(linked), err)
	}
	w := newSchemaWalk()
	for name, m := range linked {
		if !m.IsMapEntry() {
			w.message(kept[name], m)
		}
	}
	wantChanges(t, "no change", w.changes)
}
