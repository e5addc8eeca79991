package fieldtype

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/typepb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	appv1 "writ/proto/writ/app/v1"
)

func TestKeysHaveTheOrderOfTheirValues(t *testing.T) {
	for _, test := range []struct {
		in        proto.Message
		field     protoreflect.Name
		ascending []string
	}{
		{&wrapperspb.Int64Value{}, "value", []string{"-9223372036854775808", "-10", "-9", "0", "9", "10", "9223372036854775807"}},
		{&wrapperspb.UInt64Value{}, "value", []string{"0", "9", "10", "18446744073709551615"}},
		{&wrapperspb.DoubleValue{}, "value", []string{"-Inf", "-10", "-0.5", "0", "1e-300", "9.5", "10", "+Inf"}},
		{&wrapperspb.FloatValue{}, "value", []string{"-0.1", "0.1"}},
		{&typepb.Field{}, "kind", []string{"-1", "TYPE_UNKNOWN", "TYPE_DOUBLE", "TYPE_BOOL", "99"}},
		{&appv1.Schedule{}, "at", []string{"0999-01-01T00:00:00.000000000Z", "2030-01-01T00:00:00.000000000Z", "2030-01-01T00:00:00.500000000Z"}},
	} {
		f, before := test.in.ProtoReflect().Descriptor().Fields().ByName(test.field), ""
		for _, text := range test.ascending {
			k, err := ParseIndexKey(f, text)
			if err != nil || k <= before || IndexKeyText(f, k) != text {
				t.Errorf("%s %s: key %s after %s, read back as %s, error %v", f.FullName(), text, k, before, IndexKeyText(f, k), err)
			}
			before = k
		}
		if _, err := ParseIndexKey(f, "soon"); err == nil {
			t.Errorf("%s accepts any text", f.FullName())
		}
	}
}
