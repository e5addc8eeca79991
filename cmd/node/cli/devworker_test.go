package cli

import (
	"io"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/cmd/node/nodetest"
)

func TestDevDoesNotCountWorkersBeforeTheyStart(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1, account.Kinds).Addresses("n1")
	var out locked
	w := &devWorker{nodes: []readyNode{{GRPC: n.GRPC}}, std: streams{&out, io.Discard}, end: func() {}}
	w.argv = []string{"cat", manifestFile(t, bankManifest("piggy", ""))}
	noError(t, w.reload(t.Context()))
	w.end()
	if said := out.String(); strings.Contains(said, "0 on n1") || !strings.Contains(said, "Starting its worker") {
		t.Error(said)
	}
}

func TestDevOnlyWarnsOfRequestsWithZeros(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1, account.Kinds).Addresses("n1")
	var out locked
	w := &devWorker{nodes: []readyNode{{GRPC: n.GRPC}}, std: streams{&out, io.Discard}, end: func() {}}
	defer func() { w.end() }()
	reload := func(fields string, full bool) error {
		w.argv = []string{"cat", manifestFile(t, refundsManifest(fields, full))}
		return w.reload(t.Context())
	}
	noError(t, reload("int64 amount = 2;", false))
	if reload("string amount = 2;", true) == nil {
		t.Error("another breaking change was accepted too")
	}
	noError(t, reload("int64 amount = 2;", true))
	if said := out.String(); !strings.Contains(said, "warning sink vendor: new requests refunds.Refund include amount") {
		t.Error(said)
	}
}
