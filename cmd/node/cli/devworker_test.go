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
