package gateway

import (
	"testing"

	"google.golang.org/protobuf/proto"

	writv1 "writ/proto/writ/v1"
)

func FuzzFindVarint(f *testing.F) {
	for _, seed := range []string{"", "\x28", "\x12\x01k\x28\x07", "\x28\x01\xa8\x00\x02", "\x2a\x01\x07"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		var req writv1.SubmitRequest
		if got := findVarint(message, 5); proto.Unmarshal(message, &req) == nil && got != req.GetTag() {
			t.Errorf("tag %d, protobuf reads %d", got, req.GetTag())
		}
	})
}
