package ship_test

import (
	"testing"

	"writ/internal/tools/process"
)

// The grpcurl commands of the README and the gRPC guide do what those say. They are not part of "make pages",
// because grpcurl takes minutes to build.
func TestGrpcurlGuide(t *testing.T) {
	need(t, root+"/bin/grpcurl")
	t.Parallel()
	sh, at := newShell(t), ownAddress()
	node := process.Layout("c", sh.dir, []string{at + ":7400", at + ":7401", at + ":7402", at + ":7403"})[0]
	serve(t, append([]string{program}, node.Args("--init")...)...)
	sh.run(t, `at=`+at+` PATH=$TREE/bin:$PATH; "$PROGRAM" health --wait 60s --http $at:7401
		awk '/^grpcurl/,/localhost/' "$TREE/README.md" "$TREE/docs/guides/grpc.md" | sed s/localhost/$at/ >guide
		for _ in 1 2; do bash -e guide || true; done # its last command is rejected
		cat protos/writ/account/v1/account.proto`,
		`"replayed": true`, "EntityService.Cancel", "OVERDRAFT", `"outcome": "rejected"`, "message Balance")
}
