package source_test

import (
	"testing"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/internal/services/readers"
)

func TestAnAppRoutesToACommandThatTheBinaryLacks(t *testing.T) {
	t.Parallel()
	app, err := manifest.Parse([]byte(`{"app":"a","protos":{"a.proto":"syntax = \"proto3\"; package a; message M { int64 n = 1; }"},` +
		`"kinds":[{"name":"k","state":"a.M","commands":[{"message":"a.M",` +
		`"routes":[{"source":"hooks","type":"added","route":"{\"id\":\"/id\",\"fields\":\"/data\"}"}]}]}]}`))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (apps.Builder{NewRegistry: readers.All().NewRegistry}).Build(&apps.Version{App: app, Definitions: app.Kinds(nil)}); err != nil {
		t.Error(err)
	}
}
