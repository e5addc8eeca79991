package gateway

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

// Journals is the part of a [Catalog] that reads journals and the status of read models.
type Journals interface {
	ReadJournal(ctx context.Context, tenant string, req *writv1.ReadJournalRequest) (*writv1.ReadJournalResponse, error)
	GetProjection(ctx context.Context, tenant string, req *writv1.GetProjectionRequest) (*writv1.Projection, error)
}

// ReadJournal returns one page of an entity's journal.
func (s *CatalogService) ReadJournal(ctx context.Context, req *writv1.ReadJournalRequest) (*writv1.ReadJournalResponse, error) {
	return find(ctx, s, "ReadJournal", req, req.GetEntity(), s.catalog.ReadJournal)
}

// GetProjection returns the status of a read model.
func (s *CatalogService) GetProjection(ctx context.Context, req *writv1.GetProjectionRequest) (*writv1.Projection, error) {
	p, err := find(ctx, s, "GetProjection", req, req, s.catalog.GetProjection)
	if p.GetState() != writv1.Projection_STUCK {
		return p, err
	}
	id, err := s.api.credentials.Authenticate(ctx)
	if err != nil {
		return nil, s.api.status(err)
	}
	// Hide the reason why the projection is stuck, unless the caller may read all kinds whose journals feed
	// the read model. The reason names entities of those kinds, and may quote their journal entries.
	def, err := s.api.validator.registry.Find(req.GetKind()) // a deploy may have removed it meanwhile
	if err != nil {
		return nil, s.api.status(err)
	}
	for _, revision := range def.Projections() {
		if slices.ContainsFunc(revision.Folds, func(f *model.JournalFold) bool { return s.api.permit(id, auth.Read, f.Kind) != nil }) {
			p.Reason = "the reason is shown only to tokens that may read the kinds of its journals"
		}
	}
	return p, nil
}

// ListProjections returns the names of the read models that the caller may read.
func (s *CatalogService) ListProjections(ctx context.Context, _ *writv1.ListProjectionsRequest) (*writv1.ListProjectionsResponse, error) {
	id, err := s.api.credentials.Authenticate(ctx)
	if err != nil {
		return nil, s.api.status(err)
	}
	res, registry := &writv1.ListProjectionsResponse{}, s.api.validator.registry
	for _, kind := range registry.Kinds() {
		if def := registry.Kind(kind); def != nil && len(def.Projections()) > 0 && s.api.permit(id, auth.Read, kind) == nil {
			res.Kinds = append(res.Kinds, kind)
		}
	}
	return res, nil
}

// consistencyOf returns the consistency that a request asks for, or LINEARIZABLE if it has no such field.
func consistencyOf(req proto.Message) writv1.Consistency {
	if q, ok := req.(interface{ GetConsistency() writv1.Consistency }); ok {
		return q.GetConsistency()
	}
	return writv1.Consistency_LINEARIZABLE
}
