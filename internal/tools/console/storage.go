package console

import (
	"context"
	"net/url"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// storage returns each node's disk use, the time of the latest backup, and the time up to which the log has
// been archived.
func (c *console) storage(ctx context.Context, cluster *nodev1.StatusResponse, _ url.Values) (any, error) {
	nodes, err := nodev1.NewMonitorServiceClient(c.Conn).Activity(ctx, &nodev1.ActivityRequest{LinksOnly: true})
	backups := cluster.GetMeta().GetBackups()
	return object{"disks": message{nodes}, "backup": momentOf(backups.GetBackup()), "log": momentOf(backups.GetLog())}, err
}

// moment is a time with its age in seconds. The node computes the age, because the browser's clock may be wrong.
type moment struct {
	At  time.Time `json:"at"`
	Age float64   `json:"age"`
}

// momentOf converts Unix nanoseconds. It returns nil for 0.
func momentOf(nanos int64) *moment {
	if nanos == 0 {
		return nil
	}
	at := time.Unix(0, nanos)
	return &moment{at, time.Since(at).Seconds()}
}

// tenants lists the tenants. With the URL parameter "load_only" it reads no shard, and so finds only the
// tenants that have made calls or have limits.
func (c *console) tenants(ctx context.Context, q url.Values) (any, error) {
	res, err := nodev1.NewTenantServiceClient(c.Conn).ListTenants(ctx, &nodev1.ListTenantsRequest{LoadOnly: q.Has("load_only")})
	return message{res}, err
}
