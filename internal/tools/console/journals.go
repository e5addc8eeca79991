package console

import (
	"context"
	"net/url"
	"time"

	"writ/actors/apps/stored"
	writv1 "writ/proto/writ/v1"
)

func (c *console) projections(ctx context.Context, q url.Values) (any, error) {
	// Keep the timeout short, because the overview page waits for this request.
	ctx, cancel := context.WithTimeout(ofTenant(ctx, q), 3*time.Second)
	defer cancel()
	list, err := c.catalog.ListProjections(ctx, &writv1.ListProjectionsRequest{})
	all := []stored.Projection{}
	for _, kind := range list.GetKinds() {
		p, err := c.catalog.GetProjection(ctx, &writv1.GetProjectionRequest{Kind: kind})
		if err != nil {
			return nil, err
		}
		all = append(all, stored.ProjectionOf(p))
	}
	return all, err
}

const entriesShown = 50

// journal returns one page of an entity's journal. Without the parameter "from", that is the latest page.
func (c *console) journal(ctx context.Context, q url.Values) (any, error) {
	ref, err := refOf(q, q.Get("entity"))
	if err != nil {
		return nil, err
	}
	from, err := numberOf(q, "from")
	if err != nil {
		return nil, err
	}
	req := &writv1.ReadJournalRequest{Entity: &writv1.EntityRef{Kind: ref.GetKind(), Id: ref.GetId()}, Journal: q.Get("journal"), PageSize: 1}
	res, err := c.catalog.ReadJournal(ofTenant(ctx, q), req)
	if err != nil {
		return nil, err
	}
	if first, last := res.GetFirstSequence(), res.GetLastSequence(); first <= last {
		if from == 0 {
			from = max(last, entriesShown) - entriesShown + 1
		}
		req.FromSequence, req.PageSize = min(max(from, first), last), entriesShown
		if res, err = c.catalog.ReadJournal(ofTenant(ctx, q), req); err != nil {
			return nil, err
		}
	}
	entries := []object{}
	for _, e := range res.GetEntries() {
		event := e.GetEvent()
		entries = append(entries, object{
			"sequence": e.GetSequence(), "at": e.GetTime().AsTime(), "version": e.GetVersion(), "type": event.MessageName(), "event": c.payload(ref.GetKind(), event.GetTypeUrl(), event.GetValue(), shortBytes),
		})
	}
	return object{"entries": entries, "first": res.GetFirstSequence(), "last": res.GetLastSequence(), "size": entriesShown}, nil
}
