package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"writ/actors/client"
)

// sendFile times "submit --file" on a file of deposits, its check of the file included.
func (l *benchLoad) sendFile(ctx context.Context) (begin time.Time, seconds float64, err error) {
	f, err := os.CreateTemp("", "writ-bench-*.jsonl")
	if err != nil {
		return begin, 0, err
	}
	defer func() { err = errors.Join(err, os.Remove(f.Name())) }()
	w := bufio.NewWriter(f)
	text := strings.Repeat("x", l.config.Payload)
	for i := 0; i < l.config.Lines && ctx.Err() == nil; i++ {
		fmt.Fprintf(w, `{"kind": "account", "id": %q, "key": %q, "command": {"@type": "writ.account.v1.Deposit", "amount_minor": 1, "currency": "EUR", "reference": %q}}`+"\n",
			l.anyAccount(), client.NewKey(), text)
	}
	if err := errors.Join(w.Flush(), f.Close(), ctx.Err()); err != nil {
		return begin, 0, err
	}
	run := &fileRun{std: streams{io.Discard, io.Discard}, submitCommand: &submitCommand{
		tenantTarget: tenantTarget{target: l.config.target}, Timeout: client.DefaultCallTimeout, fileFlags: fileFlags{File: f.Name(), Clients: l.config.Clients},
	}}
	begin = time.Now()
	if err := run.run(ctx); err != nil {
		return begin, 0, err
	}
	l.acked.Store(run.sum.Executed)
	l.counted.Store(run.sum.Executed)
	l.retries.Store(run.sum.Retries)
	return begin, time.Since(begin).Seconds(), run.sum.verdict()
}
