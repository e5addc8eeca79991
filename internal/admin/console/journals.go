package console

import (
	"context"
	"net/url"
	"time"

	"writ/internal/catalogjson"
	writv1 "writ/proto/writ/v1"
)

func (c *console) projections(ctx context.Context, q url.Values) (any, error) {
	// Keep the timeout short, because the overview page waits for this request.
	ctx, cancel := context.WithTimeout(ofTenant(ctx, q), 3*time.Second)
	defer cancel()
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
