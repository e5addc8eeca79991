package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	mrand "math/rand/v2"
	"os"
	"strings"
	"time"

	"writ/actors/client"
	"writ/base/system"
	"writ/internal/tools/bulk"
	"writ/internal/tools/exitcode"
)

// sendFile measures "submit --file" with a file of deposits, including the validation of the file.
func (l *load) sendFile(ctx context.Context) (begin time.Time, seconds float64, err error) {
	f, err := os.CreateTemp("", "writ-bench-*.jsonl")
	if err != nil {
		return begin, 0, err
	}
	defer func() { err = errors.Join(err, system.Remove(f.Name())) }()
	w := bufio.NewWriter(f)
	text := strings.Repeat("x", l.config.Payload)
	for i := 0; i < l.config.Lines && ctx.Err() == nil; i++ {
		_, _ = fmt.Fprintf(w, `{"kind": "account", "id": %q, "key": %q, "command": {"@type": "writ.account.v1.Deposit", "amount_minor": 1, "currency": "EUR", "reference": %q}}`+"\n",
			l.account(mrand.IntN(l.config.Entities)), client.NewKey(), text) // Flush reports the error
	}
	if err := errors.Join(w.Flush(), f.Close(), ctx.Err()); err != nil {
		return begin, 0, err
	}
	begin = time.Now()
	sum, err := bulk.Run(ctx, l.cluster, bulk.Config{File: f.Name(), Clients: l.config.Clients, IssuedAt: begin, Timeout: client.DefaultCallTimeout, Log: io.Discard})
	l.acked.Store(sum.Executed)
	l.counted.Store(sum.Executed)
	l.retries.Store(sum.Retries)
	if e, ok := errors.AsType[*exitcode.StatusError](err); ok {
		err = e.Err // bench has no exit statuses of its own
	}
	return begin, sum.Seconds, err
}
