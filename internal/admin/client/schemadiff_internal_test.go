package client

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"writ/actors/entity"
	testingv1 "writ/proto/writ/testing/v1"
)

func renewWith(t *testing.T, body string) protoreflect.MessageDescriptor {
	t.Helper()
	file := &descriptorpb.FileDescriptorProto{}
	if err := prototext.Unmarshal([]byte(`name: "a" syntax: "proto3" package: "writ.testing.v1" message_type {name: "Renew" `+body+`}`), file); err != nil {
		t.Fatal(err)
	}
	made, err := protodesc.NewFile(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	return made.Messages().Get(0)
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
		{days, "", "not reserved", true},
		{days, reserved, "lose its value", false},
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

func TestChangesCountStoredMessages(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*testingv1.Sum]("plan")
	entity.On(k, func(*entity.Context, *testingv1.Sum, *testingv1.Renew) error { return nil })
	registry, err := entity.NewRegistry(k)
	if err != nil {
		t.Fatal(err)
	}
	old := renewWith(t, `field {name: "note" number: 1 type: TYPE_STRING}`)
	c := &deployCheck{
		registry: registry, kinds: []string{"plan"}, stored: map[storedType]tally{{message: string(old.FullName()), kind: "plan"}: {4, 1}},
		deployed: func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
			return messageSet{old.FullName(): old}[name], nil
		},
	}
	if err := c.messages(); err != nil || len(c.Changes) != 1 || !strings.HasSuffix(c.Changes[0].String(), "Affects 4 timers and 1 waiting event.") {
		t.Fatal(c.Changes, err)
	}
	if err := c.states(); err != nil || len(c.Changes) != 2 || !strings.Contains(c.Changes[1].Text, "entity.Upgrade") {
		t.Fatal(c.Changes, err)
	}
}
