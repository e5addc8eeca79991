package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
)

const purchases entity.Name[*text] = "purchase"

func uuidOf(parts ...any) string {
	h := sha256.Sum256(fmt.Appendln(nil, parts...))
	return fmt.Sprintf("%x-%x-%x-%x-%x", h[:4], h[4:6], h[6:8], h[8:10], h[10:16])
}

// purchaseKind returns an ordinary order, which uses everything that the sizing rule has a term for. Its state
// is its customer, its status and some text. The command is the new status.
func purchaseKind() entity.Definer {
	const year, lines = 365 * 24 * time.Hour, entity.Table[*blob]("lines")
	k, steps := purchases.Kind(entity.ExpireIdle(year)), entity.NewJournal[*blob](purchases, "steps")
	steps.Keep(k, entity.RetainFor(year))
	for i, name := range []string{"customer", "status"} {
		entity.Index(k, name, func(state *text) string { return strings.Fields(state.GetValue())[i] })
	}
	entity.Handle(k, func(c *entity.Context, state, status *text) (*count, error) {
		customer := uuidOf(c.ID()[:1])
		state.Value = fmt.Sprintf("%s %s %x", customer, status.GetValue(), randomBlob(177).GetValue())
		steps.Append(c, randomBlob(100))
		if status.GetValue() == "paid" {
			return &count{}, nil
		}
		for i := range 3 {
			lines.Put(c, uuidOf(c.ID(), i), randomBlob(60))
		}
		c.SetTimer("remind", entity.Timer{After: year / 12, Command: &text{Value: "overdue"}})
		c.Emit(boxes.To(customer), task{}.message())
		c.Emit(entity.To(sinkName, c.ID()), randomBlob(20))
		return &count{}, nil
	})
	return k
}

// sizing compares the content of ordinary orders with the rule in docs/reference/limits.md.
func sizing(ctx context.Context, o options) ([]result, error) {
	item := func(overhead, size float64) float64 { return overhead + 1.1*size + 0.5*min(size, 1500) }
	const key, journals, index, expiry, lane, ledger = 120, 200, 170, 150, 350, 700
	rule := item(120, 400) + 3*item(120, 60) + 2*item(300, 100) + item(350, 10) + item(index, 36) + item(index, 4) +
		journals + expiry + 2*lane + ledger + 2*key
	return withBoxes(ctx, o, nil, func(c *boxCluster) ([]result, error) {
		n := o.scaled(20_000)
		if err := c.receive(); err != nil {
			return nil, err
		}
		if err := c.watch(ctx, 0, func(ctx context.Context) error {
			for _, status := range []string{"placed", "paid"} {
				if err := forEach(ctx, n, func(ctx context.Context, i int) error {
					_, err := c.client.Submit(ctx, string(purchases), uuidOf(i), uuidOf(i, status), &text{Value: status}, client.SubmitOptions{})
					return err
				}); err != nil {
					return err
				}
			}
			return c.awaitCounts(ctx, 0, 0, n)
		}); err != nil {
			return nil, err
		}
		stored, err := c.content(ctx)
		return []result{
			{name: "bytes per order", value: stored / float64(n)},
			{"the same ÷ the rule", stored / float64(n) / rule, "≤", 1.25, false},
			{"the same", stored / float64(n) / rule, "≥", 0.75, false},
		}, err
	})
}
