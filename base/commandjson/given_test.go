package commandjson_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/apps/manifest"
	"writ/base/commandjson"
	"writ/base/fieldtype"
)

const tradeSource = `syntax = "proto3"; package t; import "writ/schema/v1/options.proto"; import "google/protobuf/duration.proto";
enum Side { BUY = 0; SELL = 1; }
enum Venue { VENUE_UNSPECIFIED = 0; LONDON = 1; }
message Leg { int32 lots = 1 [(writ.schema.v1.field).given = true]; Leg next = 2; }
message Trade {
	Side side = 1;
	string price = 2 [(writ.schema.v1.field) = {type: DECIMAL, default: "0", given: true}];
	Venue venue = 3;
	optional Side hedge = 4;
	repeated Leg legs = 5;
	string note = 6;
	string data = 7 [(writ.schema.v1.field).type = JSON];
	string day = 8 [(writ.schema.v1.field).type = DATE];
	oneof account { string iban = 9; bool cash = 10; }
	ADDED
}`

// trade returns the message Trade, with further fields.
func trade(t *testing.T, added string) protoreflect.MessageType {
	t.Helper()
	source, _ := json.Marshal(strings.Replace(tradeSource, "ADDED", added, 1)) // a string always encodes
	app, err := manifest.Parse([]byte(`{"app": "t", "protos": {"t.proto": ` + string(source) + `}, "kinds": [{"name": "k", "state": "t.Trade", "events": ["t.Trade"]}]}`))
	if err != nil {
		t.Fatal(err)
	}
	return app.Message("t.Trade")
}

func TestCommandsGiveFieldsWithoutDefaults(t *testing.T) {
	types := new(protoregistry.Types)
	if err := types.RegisterMessage(trade(t, "")); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		`{"side": "BUY", "price": 0}`:                      "",
		`{"side": 0, "price": "0", "legs": [{"lots": 0}]}`: "",
		`{}`:                          "side price",
		`{"side": null, "price": ""}`: "side price",
		`{"side": "SELL", "price": 1, "legs": [{"lots": 1}, {}, {}]}`:     "legs[1].lots",
		`{"side": "SELL", "price": 1, "legs": [{"lots": 1, "next": {}}]}`: "legs[0].next.lots",
	} {
		v, err := commandjson.Parse([]byte(text))
		if err == nil {
			_, err = commandjson.Command(types, "t.Trade", v)
		}
		var paths []string
		if omitted, ok := errors.AsType[*commandjson.OmittedError](err); ok {
			for _, f := range omitted.Fields {
				paths = append(paths, f.Path)
			}
		} else if err != nil {
			t.Errorf("%s: %v", text, err)
		}
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("%s lacks %q, want %q", text, got, want)
		}
	}
}

func TestRepliesGiveEnumsWithoutDefaults(t *testing.T) {
	for body, fits := range map[string]bool{
		`{"side": "BUY"}`: true, `{"side": "SELL", "risk": 3}`: true,
		"": false, " ": false, `{"error": "card expired"}`: false, `{"side": null}`: false, `{"side": "HOLD"}`: false,
	} {
		if err := (commandjson.Discard{}).Reply([]byte(body), trade(t, "").New().Interface()); (err == nil) != fits {
			t.Errorf("%q: %v", body, err)
		}
	}
}

// A field that a deploy adds after the event is not sent, because no handler has built it.
func TestZerosAreThoseOfTheEmitter(t *testing.T) {
	built, read := trade(t, "").New().Interface(), trade(t, "int32 fee = 11;").New().Interface()
	if err := protojson.Unmarshal([]byte(`{"legs": [{"next": {"lots": 2, "next": {}}}]}`), built); err != nil {
		t.Fatal(err)
	}
	zeros := fieldtype.Zeros(built, fieldtype.HasZero)
	data, err := proto.Marshal(built)
	if err = errors.Join(err, proto.Unmarshal(data, read)); err != nil {
		t.Fatal(err)
	}
	body, err := commandjson.Marshal(protojson.MarshalOptions{}, fieldtype.WithZeros(read, zeros))
	const want = `{"side":"BUY","price":"0","legs":[{"lots":0,"next":{"lots":2,"next":{"lots":0}}}],"note":""}`
	if got := strings.ReplaceAll(string(body), " ", ""); got != want || err != nil {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
	if got := strings.Join(zeros, " "); got != "1 2 5.1 6" {
		t.Errorf("the paths are %s", got)
	}
}

func TestZerosHaveTwoSpellings(t *testing.T) {
	of := trade(t, `google.protobuf.Duration trial = 11 [(writ.schema.v1.field) = {default_if_unset: true, given: true}];`)
	read := func(text string) proto.Message {
		m := of.New().Interface()
		if err := protojson.Unmarshal([]byte(text), m); err != nil {
			t.Fatal(err)
		}
		return m
	}
	written, omitted, other := read(`{"price": "0", "trial": "0s"}`), read(`{}`), read(`{"price": "0.0", "trial": "1s"}`)
	if !proto.Equal(fieldtype.Respelled(omitted, true), written) || !proto.Equal(fieldtype.Respelled(written, false), omitted) ||
		!proto.Equal(fieldtype.Respelled(other, false), other) {
		t.Error("the spellings differ")
	}
	body, err := commandjson.Marshal(protojson.MarshalOptions{}, fieldtype.WithZeros(omitted, fieldtype.Zeros(omitted, fieldtype.HasZero)))
	if !strings.Contains(string(body), `"0s"`) {
		t.Errorf("a request is sent as %s (%v)", body, err)
	}
}

func TestHashFollowsTheSchema(t *testing.T) {
	hash := func(added string) uint32 { return fieldtype.Hash(trade(t, added).Descriptor()) }
	if hash("int32 a = 11; int32 b = 12;") != hash("int32 b = 12; int32 a = 11;") {
		t.Error("the order of the fields counts")
	}
	for _, other := range []string{"", "int32 b = 11;", "string a = 11;", "int32 a = 11 [(writ.schema.v1.field).given = true];"} {
		if hash(other) == hash("int32 a = 11;") {
			t.Errorf("%q makes no difference", other)
		}
	}
}
