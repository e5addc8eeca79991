package cli

import (
	"context"

	"writ/internal/base/format"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// provisionalSinkIn returns [provisionalSink] as a cluster can store it. Formats before 7 lack the setting
// "provisional".
func provisionalSinkIn(meta *nodev1.MetaState) string {
	if meta.GetActiveFormat() < format.CallControl {
		return `{"tenants": ["*"]}`
	}
	return provisionalSink
}

// dropDuringUnstoredRemoval calls drop before a tenant's removal in a format before 6, if a dry run passes. Such a
// cluster removes the tenant within the call that starts the removal, and waits there for the events.
func dropDuringUnstoredRemoval(ctx context.Context, cluster *adminclient.Cluster, tenant string, drop func()) error {
	s, err := cluster.Admin().Status(ctx, &nodev1.StatusRequest{})
	if err != nil || s.GetMeta().GetActiveFormat() >= format.JobRetries {
		return err
	}
	if _, err = cluster.Jobs().RemoveTenant(ctx, &nodev1.RemoveTenantRequest{Tenant: tenant, DryRun: true, SkipsEvents: true}); err == nil {
		drop()
	}
	return err
}

// mayBeRepeatedUnrecorded reports whether an operator may have had a call repeated in a format before 8, which does not
// record that. Such a verdict resets the count of unknown attempts, but not that of all attempts.
func mayBeRepeatedUnrecorded(call *sinkv1.Call, active uint32) bool {
	return active < format.RepeatedCalls && call.GetAttempts() > max(1, call.GetUnknownAttempts())
}
