package console

import (
	"cmp"
	"context"
	"net/url"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/tools/explain"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// These constants limit what one page shows: the entities of one kind, the entities per kind in a search of
// all kinds, and the entries of an entity's history.
const (
	entitiesShown = 50
	samplesShown  = 5
	historyShown  = 100
)

func refOf(q url.Values, name string) (*recordv1.Ref, error) {
	kind, id, _ := strings.Cut(name, "/")
	if kind == "" || id == "" {
		return nil, invalid("%q names no entity: give KIND/ID, e.g. account/alice", name)
	}
	return &recordv1.Ref{Tenant: cmp.Or(q.Get("tenant"), auth.DefaultTenant), Kind: kind, Id: id}, nil
}

func ofTenant(ctx context.Context, q url.Values) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpc.TenantHeader, url.PathEscape(cmp.Or(q.Get("tenant"), auth.DefaultTenant)))
}

func (c *console) entityJSON(kind string, e *writv1.Entity, limit int) object {
	return object{"id": e.GetId(), "version": e.GetVersion(), "deleted": e.GetDeleted(), "state": c.payload(kind, e.GetState().GetTypeUrl(), e.GetState().GetValue(), limit)}
}

func (c *console) entities(ctx context.Context, q url.Values) (any, error) {
	kinds, size := []string{q.Get("kind")}, uint32(entitiesShown)
	if q.Get("kind") == "" {
		who, err := c.security.WhoAmI(ctx, &nodev1.WhoAmIRequest{})
		if err != nil {
			return nil, err
		}
		kinds, size = c.kinds(who), samplesShown
	}
	found := []object{}
	for _, kind := range kinds {
		which := &writv1.Selection{Kind: kind, Prefix: q.Get("prefix"), Index: q.Get("index"), Deleted: q.Has("deleted")}
		if q.Has("value") {
			which.Value = new(q.Get("value"))
		}
		res, err := c.catalog.List(ofTenant(ctx, q), &writv1.ListRequest{Selection: which, States: true, PageSize: size, PageToken: q.Get("page")})
		if err != nil {
			return nil, err
		}
		list := []object{}
		for _, e := range res.GetEntities() {
			list = append(list, c.entityJSON(kind, e, shortBytes))
		}
		found = append(found, object{"kind": kind, "entities": list, "next": res.GetNextPageToken()})
	}
	return found, nil
}

func (c *console) entity(ctx context.Context, q url.Values) (any, error) {
	ref, err := refOf(q, q.Get("entity"))
	if err != nil {
		return nil, err
	}
	res, err := c.catalog.Show(ofTenant(ctx, q), &writv1.ShowRequest{
		Entity: &writv1.EntityRef{Kind: ref.GetKind(), Id: ref.GetId()}, Limit: historyShown, Table: q.Get("table"), TableFrom: stored.ParseKey(q.Get("from")),
	})
	if err != nil {
		return nil, err
	}
	answer := c.entityJSON(ref.GetKind(), res.GetEntity(), wholeBytes)
	answer["entries"] = stored.EntriesOf(res, func(value *anypb.Any) any {
		return c.payload(ref.GetKind(), value.GetTypeUrl(), value.GetValue(), shortBytes)
	})
	if key := res.GetNextKey(); len(key) > 0 {
		answer["next"] = stored.KeyText(key)
	}
	res.Entity, res.Entries, answer["history"] = nil, nil, message{res}
	return answer, nil
}

func (c *console) explain(ctx context.Context, q url.Values) (_ any, err error) {
	name, about := q.Get("entity"), &recordv1.EventId{}
	if q.Has("event") {
		if q.Has("key") {
			return nil, invalid("give a key or an event's number, not both")
		}
		if name, about, err = explain.ParseEvent(name + "#" + q.Get("event")); err != nil {
			return nil, invalid("event %q: %v", q.Get("event"), err)
		}
	}
	if about.Source, err = refOf(q, name); err != nil {
		return nil, err
	}
	found, err := explain.Gather(ctx, c.admin, explain.Question{About: about, Key: q.Get("key"), Command: q.Get("command")})
	if err != nil {
		return nil, err
	}
	found.AddFailures(ctx, nodev1.NewMonitorServiceClient(c.Conn))
	return object{"way": found.Trace, "text": found.Summary(), "failed": message{&nodev1.FailuresResponse{Failures: found.Failures}}}, nil
}
