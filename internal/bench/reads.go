package bench

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"writ/actors/client"
	adminclient "writ/internal/admin/client"
	accountv1 "writ/proto/writ/account/v1"
)

// ReadsOnly reports whether a load sends no commands.
func ReadsOnly(load string) bool { return strings.HasSuffix(load, "reads") }

// fill makes one deposit into every account, so that the reads of the benchmark find existing entities.
func (l *load) fill(ctx context.Context, cl *client.Client) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stream := cl.Stream(ctx, l.config.Clients)
	var err error
	for i := 0; i < l.config.Entities && err == nil; i++ {
		err = stream.Submit("account", l.account(i), "fill", &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}, client.SubmitOptions{},
			func(_ *client.Outcome, err error) {
				if err != nil {
					fail(fmt.Errorf("the accounts to read could not be created: %w", adminclient.Readable(err)))
				}
			})
	}
	stream.Close()
	return cmp.Or(context.Cause(ctx), err)
}

// read makes one read and records its result.
func (l *load) read(ctx context.Context, cl *client.Client, id string) {
	start, stale := time.Now(), l.config.Load == "stale-reads"
	state, err := cl.Read(ctx, "account", id, client.ReadOptions{Stale: stale})
	switch {
	case err != nil:
		l.recordFailure(ctx, err)
	case state.Version == 0 && !stale:
		l.refuse(fmt.Errorf("a read of account %s does not show its deposit", id))
	default:
		l.answered(start)
	}
}
