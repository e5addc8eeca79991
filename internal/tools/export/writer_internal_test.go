package export

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/apps/stored"
)

func TestMessageWithoutAJSONFormIsKeptAsBytes(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	w := NewWriter(&out)
	w.Types = func(string) stored.Types { return stored.Types{Types: protoregistry.GlobalTypes} }
	for _, it := range []item{
		{message: pack("shop.v1.Unknown", []byte{8, 1})},
		{message: pack("shop.v1.Unknown", nil)},
		{message: &timestamppb.Timestamp{Nanos: 2_000_000_000}},
	} {
		if err := w.write(Line{Part: PartState}, it.message); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`Unknown","bytes":"CAE="}`, `Unknown","bytes":""}`, `Timestamp","bytes":"EICo1rkH"}`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s lacks %s", out.String(), want)
		}
	}
	if w.States != 3 || w.Undecoded["shop.v1.Unknown"] != 2 {
		t.Errorf("the summary is %+v", w.Summary)
	}
}
