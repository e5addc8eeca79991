package console

import (
	"context"
	"net/url"

	nodev1 "writ/proto/writ/node/v1"
)

// apps lists the apps with their versions, and their workers on each node.
func (c *console) apps(ctx context.Context, _ url.Values) (any, error) {
	res, err := c.admin.ListApps(ctx, &nodev1.ListAppsRequest{Workers: true})
	return message{res}, err
}
