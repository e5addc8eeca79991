package console

import (
	"cmp"
	"context"
	"net/url"

	"writ/base/commandjson"
	writv1 "writ/proto/writ/v1"
)

// query runs the query handler that the URL parameters name on one entity, and returns its answer. It changes
// nothing.
func (c *console) query(ctx context.Context, q url.Values) (any, error) {
	ref, err := refOf(q, q.Get("entity"))
	if err != nil {
		return nil, err
	}
	req := &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: ref.GetKind(), Id: ref.GetId()}}
	entities := writv1.NewEntityServiceClient(c.Conn)
	// Read the entity before resolving the query's name, because the read checks the caller's permission for
	// the kind. Otherwise the errors below could reveal the kind's message types to a caller without that
	// permission.
	if _, err := entities.Read(ofTenant(ctx, q), req); err != nil {
		return nil, err
	}
	def, err := c.Registry.Find(ref.GetKind())
	if err != nil {
		return nil, invalid("%v", err)
	}
	name, err := commandjson.FullName(q.Get("query"), def.Queries())
	if err != nil {
		return nil, invalid("query: %v", err)
	}
	fields, err := commandjson.Parse([]byte(cmp.Or(q.Get("data"), "{}")))
	if err == nil {
		req.Query, err = commandjson.Command(c.Registry.Types(ref.GetKind()), name, fields)
	}
	if err != nil {
		return nil, invalid("the fields of %s: %v", name, err)
	}
	res, err := entities.Read(ofTenant(ctx, q), req)
	if err != nil {
		return nil, err
	}
	return object{"version": res.GetVersion(), "answer": c.payload(ref.GetKind(), res.GetState().GetTypeUrl(), res.GetState().GetValue(), wholeBytes)}, nil
}
