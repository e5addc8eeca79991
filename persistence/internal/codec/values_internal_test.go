package codec

import (
	"bytes"
	"reflect"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	recordv1 "writ/proto/writ/record/v1"
)

// Values written by hand are what the protobuf library writes and reads.
func TestValuesAgreeWithProtobuf(t *testing.T) {
	t.Parallel()
	same := func(m proto.Message, got []byte) {
		t.Helper()
		want, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%T: got %x, want %x", m, got, want)
		}
	}
	data, err := proto.Marshal(&recordv1.Payload{Type: "T", Schema: 1, Data: []byte("d")})
	if err != nil {
		t.Fatal(err)
	}
	e := Entity{Version: 300, Sequence: 2, Decided: 1, State: data, Deleted: true}
	same(&recordv1.EntityRecord{Version: 300, SourceSequence: 2, Decided: 1, Deleted: true, State: &recordv1.Payload{Type: "T", Schema: 1, Data: []byte("d")}}, e.Encode(nil))
	same(&recordv1.EntityRecord{}, Entity{}.Encode(nil))
	l := Lane{Numbered: 1, Acked: 2, Skipped: 3, Status: 2, Reason: []byte("r"), Attempts: 4, Base: 5, UsedAt: 6, ParkCode: 3}
	same(&recordv1.Lane{Numbered: 1, Confirmed: 2, Skipped: 3, Status: 2, Reason: "r", Attempts: 4, Base: 5, UsedAt: 6, ParkCode: 3}, l.Encode(nil))
	same(&recordv1.Lane{}, Lane{}.Encode(nil))
	same(&recordv1.Applied{Epoch: 1, LaneSequence: 2, Skipped: 3, Opened: []byte{4}, Base: 5, UsedAt: 6}, Mark{1, 2, 3, []byte{4}, 5, 6}.Encode(nil))
	same(&recordv1.Park{LaneSequence: 1, Reason: "r"}, EncodeParked(1, []byte("r")))

	if got, err := ParseEntity(e.Encode(nil)); err != nil || words(got) != words(e) {
		t.Errorf("entity %v %v", got, err)
	}
	if got, err := ParseLane(l.Encode(nil)); err != nil || words(got) != words(l) {
		t.Errorf("lane %v %v", got, err)
	}
	if got, err := ParseMark(Mark{1, 2, 3, []byte{4}, 5, 6}.Encode(nil)); err != nil || !reflect.DeepEqual(got, Mark{1, 2, 3, []byte{4}, 5, 6}) {
		t.Errorf("applied %v %v", got, err)
	}
	for _, b := range [][]byte{{0xff}, {0x7a, 0}, protowire.AppendTag(nil, 1, protowire.BytesType), {8, 1, 8, 1}} {
		_, err1 := ParseEntity(b)
		_, err2 := ParseLane(b)
		_, err3 := ParseMark(b)
		_, err4 := WithoutPayload(b[:1])
		if err1 == nil || err2 == nil || err3 == nil || err4 == nil {
			t.Errorf("%x: %v %v %v %v", b, err1, err2, err3, err4)
		}
	}
}
