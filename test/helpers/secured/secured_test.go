package secured_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/cmd/node/cli"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

// A suite would pass for the wrong reason if its nodes were open, or if their refusals went unnoticed.
func TestRefusalsAreNoticed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		credentials := secured.New(t, secured.Options{})
		address := credentials.Start(t, 1, account.Kinds).Addresses("n1").GRPC
		writ := func(args ...string) int { return cli.Run(t.Context(), args, io.Discard, io.Discard) }
		if writ("cluster", "status", "--addr", address, "--token", credentials.Token(secured.View)) == 0 {
			t.Error("the node answers without TLS")
		}
		if status := writ(credentials.Args("cluster", "drain", "--undo", "n1", "--addr", address)...); status != 0 || credentials.Unexpected() != nil {
			t.Fatalf("with the narrowest token: exit %d, %v", status, credentials.Unexpected())
		}
		writ(credentials.Args("cluster", "drain", "--undo", "n1", "--addr", address, "--token", credentials.Token(secured.View))...)
		if err := credentials.Unexpected(); !strings.Contains(fmt.Sprint(err), "SetNodeState") {
			t.Errorf("with a token that lacks the permission: %v", err)
		}
		credentials.Expect("SetNodeState")
	})
}

func TestRefusalsInLogFilesAreNoticed(t *testing.T) {
	dir := t.TempDir()
	credentials, err := secured.Write(dir, secured.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Run("cluster", func(t *testing.T) {
		credentials.CheckLogs(t, dir)
		if err := os.WriteFile(filepath.Join(dir, "n1.log"), []byte("msg=ready\n"+`msg="call refused" method=Status`+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	})
	if err := credentials.Unexpected(); !strings.Contains(fmt.Sprint(err), "method=Status") {
		t.Errorf("got %v", err)
	}
}
