package remote

import (
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/structpb"

	"writ/base/wire"
)

func TestValidationSkipsOnlyWhatIsValid(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	list, _ := structpb.NewList([]any{"a", "a", 1.5, []any{"a", "ü"}, "\x0a\x03\x1a\x01a", "a", "a"})
	of := list.ProtoReflect().Descriptor()
	known, _ := proto.Marshal(list)
	verdicts := map[bool]int{}
	for range 20_000 {
		data := slices.Clone(known)
		for range random.IntN(3) { // replace a few bytes with others from the message, or with any byte
			at, from := random.IntN(len(data)+1), random.IntN(len(known))
			with := [][]byte{known[from:min(from+random.IntN(8), len(known))], {byte(random.Uint32())}}[random.IntN(2)]
			data = slices.Replace(data, at, min(at+random.IntN(8), len(data)), with...)
		}
		got, want := validate(of, data, known), wire.Measure(of, data).Err
		if (got == nil) != (want == nil) {
			t.Fatalf("%x: got %v, want %v", data, got, want)
		}
		verdicts[got == nil]++
	}
	if len(verdicts) != 2 {
		t.Fatalf("the verdicts are %v, want both", verdicts)
	}
}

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
