// Package report reads the billing example's data through the Go client.
package report

import (
	"context"

	"writ/actors/client"
	"writ/examples/billing/kinds"
)

// PastDue lists the subscriptions that are past due, the oldest first.
func PastDue(ctx context.Context, c *client.Client) (ids []string, _ error) {
	for s, err := range client.List(ctx, c, kinds.Subscriptions, client.ListOptions{Index: kinds.PastDue, AnyValue: true}) {
		if err != nil {
			return nil, err
		}
		ids = append(ids, s.ID)
	}
	return ids, nil
}

// Revenue is the net revenue in one currency, by day.
func Revenue(ctx context.Context, c *client.Client, currency string) (map[string]int64, error) {
	days := map[string]int64{}
	for d, err := range client.List(ctx, c, kinds.Days, client.ListOptions{States: true}) {
		if err != nil {
			return nil, err
		}
		days[d.ID] = d.State.GetNetMinor()[currency]
	}
	return days, nil
}
