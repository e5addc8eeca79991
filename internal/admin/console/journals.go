package console

import (
	"context"
	"net/url"

	"writ/internal/catalogjson"
	writv1 "writ/proto/writ/v1"
)

func (c *console) projections(ctx context.Context, q url.Values) (any, error) {
	ctx = ofTenant(ctx, q)
	list, err := c.catalog.ListProjections(ctx, &writv1.ListProjectionsRequest{})
	all := []catalogjson.Projection{}
	for _, kind := range list.GetKinds() {
		p, err := c.catalog.GetProjection(ctx, &writv1.GetProjectionRequest{Kind: kind})
		if err != nil {
			return nil, err
		}
		all = append(all, catalogjson.ProjectionOf(p))
	}
	return all, err
}
