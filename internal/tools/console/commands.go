package console

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	commandsShown = 100
	// searchFor limits a search for commands. After this time, the console requests no further pages and
	// returns what it has found.
	searchFor = 2 * time.Second
)

// commands searches a kind's past commands, as far back as their idempotency keys are still stored. It stops
// when it has a page of results, or when the time limit searchFor has passed.
func (c *console) commands(ctx context.Context, q url.Values) (_ any, err error) {
	began := time.Now()
	req := &nodev1.FindCommandsRequest{
		Tenant: q.Get("tenant"), Kind: q.Get("kind"), Prefix: q.Get("prefix"), Key: []byte(q.Get("key")), Outcome: q.Get("outcome"), PageToken: q.Get("page"),
	}
	if req.Since, err = adminclient.ParseMoment(q.Get("since"), began); err != nil {
		return nil, invalid("since: %v", err)
	}
	if req.Until, err = adminclient.ParseMoment(q.Get("until"), began); err != nil {
		return nil, invalid("until: %v", err)
	}
	all, notes := &nodev1.FindCommandsResponse{}, []string{}
	for more := true; more; more = req.GetPageToken() != "" && len(all.GetCommands()) < commandsShown && time.Since(began) < searchFor {
		req.PageSize = uint32(commandsShown - len(all.GetCommands()))
		res, err := nodev1.NewTenantServiceClient(c.Conn).FindCommands(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, id := range res.GetIncomplete() {
			notes = append(notes, adminclient.IncompleteSearch(req.GetKind(), id))
		}
		all.Commands, all.Reached, req.PageToken = append(all.Commands, res.GetCommands()...), res.GetReached(), res.GetNextPageToken()
	}
	// Use absolute times in the link to the next page, because a page token is valid only for the same time
	// range.
	since, until := adminclient.FormatTime(req.GetSince(), time.RFC3339Nano), adminclient.FormatTime(req.GetUntil(), time.RFC3339Nano)
	next := object{"page": req.GetPageToken(), "since": since, "until": until}
	return object{"found": message{all}, "notes": slices.Compact(notes), "next": next}, nil
}

// numberOf parses the named query parameter as a whole number. It returns 0 if the parameter is absent.
func numberOf(q url.Values, name string) (uint64, error) {
	if !q.Has(name) {
		return 0, nil
	}
	n, err := strconv.ParseUint(q.Get(name), 10, 64)
	if err != nil {
		return 0, invalid("%s: %.64q is not a whole number", name, q.Get(name))
	}
	return n, nil
}
