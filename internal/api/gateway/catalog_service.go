package gateway

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	writv1 "writ/proto/writ/v1"
)

// Catalog lists, counts, shows and watches a tenant's entities. It returns a *[model.Error] or a context's
// error.
type Catalog interface {
	Journals
	List(ctx context.Context, tenant string, req *writv1.ListRequest) (*writv1.ListResponse, error)
	Count(ctx context.Context, tenant string, req *writv1.CountRequest) (*writv1.CountResponse, error)
	Show(ctx context.Context, tenant string, req *writv1.ShowRequest) (*writv1.ShowResponse, error)
	Watch(ctx context.Context, tenant string, req *writv1.WatchRequest, send func(*writv1.WatchResponse) error) error
	WatchTenants(ctx context.Context, tenants []string, req *writv1.WatchRequest, send func(*writv1.WatchResponse) error) error
	// StreamBytes returns the memory that an open change stream of a whole kind holds.
	StreamBytes() int64
}

// CatalogService is the clients' entry point to a [Catalog]. It is safe for concurrent use.
type CatalogService struct {
	writv1.UnimplementedCatalogServiceServer
	api     *EntityService
	catalog Catalog
	// Lists and change streams each have their own admission limits, so that long-lived streams cannot lock
	// out lists or commands.
	lists, streams *gate.Gate
}

// answerBytes is how many bytes a list call counts toward the limit on bytes in flight. It replaces the
// request's size, because the responses are far larger than the request.
const answerBytes = 1 << 20

// NewCatalogService returns a service that uses the credentials and limits of api.
func NewCatalogService(api *EntityService, catalog Catalog) *CatalogService {
	return &CatalogService{
		api: api, catalog: catalog,
		lists: gate.ForLists(api.limits, api.credentials), streams: gate.ForStreams(api.limits, api.credentials),
	}
}

// List returns one page of entities.
func (s *CatalogService) List(ctx context.Context, req *writv1.ListRequest) (*writv1.ListResponse, error) {
	return find(ctx, s, "List", req, req.GetSelection(), s.catalog.List)
}

// Count returns the number of entities that match the request.
func (s *CatalogService) Count(ctx context.Context, req *writv1.CountRequest) (*writv1.CountResponse, error) {
	return find(ctx, s, "Count", req, req.GetSelection(), s.catalog.Count)
}

// Show returns one entity with its history. It leaves out a lane if the caller has no permission to read the
// kind at its other end, because a lane reveals the other entity's id. Only operators see the entity's tables;
// clients read them through the kind's queries.
func (s *CatalogService) Show(ctx context.Context, req *writv1.ShowRequest) (*writv1.ShowResponse, error) {
	res, err := find(ctx, s, "Show", req, req.GetEntity(), s.catalog.Show)
	if err != nil {
		return nil, err
	}
	id, err := s.api.credentials.Authenticate(ctx)
	if err != nil {
		return nil, s.api.status(err)
	}
	if !id.May(auth.View) {
		if req.GetTable() != "" {
			return nil, s.api.status(model.Errorf(model.Denied, "reading a table needs the permission view; clients read tables through the kind's queries"))
		}
		res.Tables, res.More = nil, slices.DeleteFunc(res.GetMore(), func(list string) bool { return list == "tables" })
	}
	hidden := func(lane *writv1.ShowResponse_Lane) bool {
		return s.api.permit(id, auth.Read, lane.GetEntity().GetKind()) != nil
	}
	res.Incoming, res.Outgoing = slices.DeleteFunc(res.GetIncoming(), hidden), slices.DeleteFunc(res.GetOutgoing(), hidden)
	return res, nil
}

// subject is the part of a request that names its kind or entity.
type subject interface {
	proto.Message
	GetKind() string
}

func find[Req proto.Message, Res any](ctx context.Context, s *CatalogService, method string, req Req, of subject,
	answer func(context.Context, string, Req) (*Res, error),
) (*Res, error) {
	id, err := s.check(ctx, method, req, of)
	if err = cmp.Or(err, knownConsistency(consistencyOf(req))); err != nil {
		return nil, s.api.status(err)
	}
	leave, err := s.lists.AwaitList(ctx, model.Ref{Tenant: id.Tenant, Kind: of.GetKind()}, answerBytes)
	if err != nil {
		return nil, s.api.status(err)
	}
	defer leave()
	res, err := answer(ctx, id.Tenant, req)
	if err = cmp.Or(s.api.Reauthorize(ctx, id, auth.Read, of.GetKind()), err); err != nil {
		return nil, s.api.status(err)
	}
	return res, nil
}

// check authorizes a call and validates the names in it.
func (s *CatalogService) check(ctx context.Context, method string, req proto.Message, of subject) (auth.Identity, error) {
	ref, one := of.(*writv1.EntityRef)
	watch, _ := req.(*writv1.WatchRequest)
	id, err := s.api.allow(ctx, Call{
		Method: method, Permission: auth.Read, Entity: &writv1.EntityRef{Kind: of.GetKind(), Id: ref.GetId()}, AllTenants: watch.GetAllTenants(),
	})
	if err != nil {
		return id, err
	}
	_, err = s.api.validator.registry.Find(of.GetKind())
	if one {
		_, err = s.api.validator.entity(ref)
	}
	if err != nil {
		return id, err
	}
	return id, rejectUnknownFields(req, of)
}

// Watch streams changes until the caller disconnects.
func (s *CatalogService) Watch(req *writv1.WatchRequest, stream writv1.CatalogService_WatchServer) error {
	return rpc.ToStatus(s.Changes(stream.Context(), req, stream.Send))
}

// Changes is like Watch, but works with any transport. It returns a *[model.Error], the context's error, or
// the error of send.
func (s *CatalogService) Changes(ctx context.Context, req *writv1.WatchRequest, send func(*writv1.WatchResponse) error) error {
	of, size := subject(&writv1.Selection{Kind: req.GetKind()}), s.catalog.StreamBytes()
	if req.GetId() != "" {
		of, size = &writv1.EntityRef{Kind: req.GetKind(), Id: req.GetId()}, 0
	}
	id, err := s.check(ctx, "Watch", req, of)
	if err != nil {
		return err
	}
	leave, err := s.streams.EnterSized(id.Tenant, size)
	if err != nil {
		s.api.unserved.note(req.GetKind(), time.Now(), err)
		return err
	}
	defer leave()
	var tenants []string
	checked := func(batch *writv1.WatchResponse) error {
		// Check the token before each batch, so that a stream ends when it loses its permission.
		if err := s.api.Reauthorize(ctx, id, auth.Read, of.GetKind()); err != nil {
			return err
		}
		if req.GetAllTenants() {
			if now, err := s.api.credentials.Authenticate(ctx); err != nil || !slices.Equal(now.ReadableTenants(), tenants) {
				return cmp.Or[error](err, model.Errorf(model.Expired, "the token may read other tenants now: start again with the existing entities"))
			}
		}
		return send(batch)
	}
	if !req.GetAllTenants() {
		return s.catalog.Watch(ctx, id.Tenant, req, checked)
	}
	tenants, err = s.readableTenants(ctx, req)
	if err != nil {
		return err
	}
	return s.catalog.WatchTenants(ctx, tenants, req, checked)
}

// readableTenants returns the tenants of a stream of all tenants. The audit log names them "*".
func (s *CatalogService) readableTenants(ctx context.Context, req *writv1.WatchRequest) ([]string, error) {
	if req.GetId() != "" {
		return nil, model.Errorf(model.Invalid, "all_tenants is for a whole kind: leave out the id")
	}
	id, err := s.api.credentials.Authenticate(ctx)
	if err != nil {
		return nil, err
	}
	tenants := id.ReadableTenants()
	if len(tenants) != 1 {
		id.Tenant = "*"
	}
	return tenants, s.api.Authorize(ctx, id, Call{Method: "Watch", Permission: auth.Read, Entity: &writv1.EntityRef{Kind: req.GetKind()}})
}
