package remote

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/structpb"
)

// FuzzBytes checks that whatever a BytesType accepts is a message, and that reflection sees that message.
func FuzzBytes(f *testing.F) {
	value, _ := structpb.NewValue(map[string]any{"a": []any{1.5, "text", true, nil}, "b": map[string]any{}})
	samples := []proto.Message{value, &descriptorpb.SourceCodeInfo_Location{Path: []int32{1, -2}, LeadingDetachedComments: []string{"x"}}}
	for _, sample := range samples {
		data, _ := proto.Marshal(sample)
		if err := proto.Unmarshal(data, BytesType(sample.ProtoReflect().Descriptor()).New().Interface()); err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, sample := range samples {
			of := sample.ProtoReflect().Descriptor()
			got, want := BytesType(of).New().Interface(), dynamicpb.NewMessage(of)
			if proto.Unmarshal(data, got) != nil {
				continue
			}
			if err := proto.Unmarshal(data, want); err != nil {
				t.Fatalf("%x was accepted, but: %v", data, err)
			}
			clone := proto.Clone(got)
			clone.ProtoReflect().Clear(of.Fields().Get(0))
			if !proto.Equal(want, got) {
				t.Fatalf("%x reads as %v, want %v", data, got, want)
			}
		}
	})
}
