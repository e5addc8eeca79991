package manifest

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	appv1 "writ/proto/writ/app/v1"
)

func TestOrderIsNoDifference(t *testing.T) {
	parse := func(a, b, oldest, older string) *appv1.Manifest {
		t.Helper()
		app, err := Parse(fmt.Appendf(nil, `{"app": "p", "protos": {"p.proto": "syntax = 'proto3'; message %s {} message %s {}"},
			"kinds": [{"name": "k", "state": "A", "events": ["%[1]s", "%[2]s"],
			"sinks": [{"name": "s", "request": "A", "settings": "{\"http\": {\"%[1]s\": 1, \"%[2]s\": 1}}"}],
			"commands": [{"message": "A", "private": true, "sources": ["%[1]s", "%[2]s"], "former_names": [%[3]q, %[4]q],
			"routes": [{"source": "in", "type": "%[1]s"}, {"source": "in", "type": "%[2]s"}]}]}]}`, a, b, oldest, older))
		if err != nil {
			t.Fatal(err)
		}
		canonicalize(app.Manifest)
		return app.Manifest
	}
	first := parse("A", "B", "p.X", "p.Y")
	if !proto.Equal(parse("B", "A", "p.X", "p.Y"), first) {
		t.Error("the order of declarations and settings counts")
	}
	if proto.Equal(parse("A", "B", "p.Y", "p.X"), first) {
		t.Error("the order of former names does not count")
	}
}
