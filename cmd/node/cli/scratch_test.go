//go:build unix

package cli

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"writ/actors/account"
	"writ/base/testutil"
)

func TestInterruptedExportLeavesNoFiles(t *testing.T) {
	if args := os.Getenv("EXPORT_ARGUMENTS"); args != "" {
		os.Args = strings.Split(args, "\n")
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // undo nohup, if the tests run under it
		Main(account.Kinds()...)
	}
	t.Parallel()
	c, archive := operate(t, 1, account.Kinds, twoShards), t.TempDir()
	// The export must be larger than its buffer, or it would write nothing before it has removed the files.
	rows := bytes.NewBufferString("id\n")
	for i := range 800 {
		fmt.Fprintf(rows, "a%0200d\n", i)
	}
	file := filepath.Join(t.TempDir(), "accounts.csv")
	noError(t, os.WriteFile(file, rows.Bytes(), 0o600))
	c.writ("submit", issuedNow(), "--file", file, "--csv", "--kind", "account", "--command", "Deposit", "--key", "k", "--data", `{"amount_minor": 1, "currency": "EUR"}`)
	c.backUp(archive)
	for _, ending := range []syscall.Signal{syscall.SIGPIPE, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGTERM} {
		// Fill the pipe, so that the export blocks as it does in front of a pager.
		reader, writer, err := os.Pipe()
		noError(t, err)
		noError(t, writer.SetWriteDeadline(time.Now().Add(100*time.Millisecond)))
		_, _ = writer.Write(make([]byte, 2<<20))
		scratch := t.TempDir()
		export := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		export.Env = append(os.Environ(), "EXPORT_ARGUMENTS="+strings.Join([]string{"writ", "export", "--from", archive, "--scratch", scratch}, "\n"))
		export.Stdout = writer
		log, err := export.StderrPipe()
		noError(t, err)
		noError(t, export.Start())
		noError(t, writer.Close())
		for lines := bufio.NewScanner(log); !strings.HasPrefix(lines.Text(), "reading backup"); {
			if !lines.Scan() {
				t.Fatal("the export has not unpacked the backup")
			}
		}
		if ending == syscall.SIGPIPE {
			noError(t, reader.Close())
		} else {
			noError(t, export.Process.Signal(ending))
		}
		testutil.WaitUntil(t, "the files are removed after "+ending.String(), func() bool {
			left, err := os.ReadDir(scratch)
			return err == nil && len(left) == 0
		})
		_ = reader.Close()
		if err := export.Wait(); err == nil || ending == syscall.SIGPIPE && !strings.Contains(err.Error(), "broken pipe") {
			t.Errorf("after %v, the export ended with %v", ending, err)
		}
	}
}
