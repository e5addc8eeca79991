package stored_test

import (
	"encoding/json"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"
	_ "google.golang.org/protobuf/types/known/apipb"
	_ "google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/apps/stored"
)

func TestFieldsWithoutANameAreShown(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"Api", "\x0a\x01a\x88\x01\x84\x07", `{"name":"a","@unknown":{"17":"900"}}`},
		{"Api", "\x88\x01\x01\x88\x01\x02", `{"@unknown":{"17":"1,2"}}`},
		{"Api", "\x12\x05\x8a\x01\x02hi", `{"methods":[{}],"@unknown":{"methods[0].17":"aGk="}}`},
		{"Int64Value", "\x08\x02\x88\x01\x01", `{"value":"2","@unknown":{"17":"1"}}`},
	} {
		packed := &anypb.Any{TypeUrl: "google.protobuf." + c[0], Value: []byte(c[1])}
		j, err := stored.Types{Types: protoregistry.GlobalTypes}.JSON(packed, protojson.MarshalOptions{})
		if got, invalid := json.Marshal(j.Whole()); err != nil || invalid != nil || string(got) != c[2] {
			t.Errorf("%q: %s, %v, %v", c, j.Whole(), err, invalid)
		}
	}
}
