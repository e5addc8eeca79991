package cli

import (
	"context"
	"fmt"
	"io"

	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

// provisionalSinkIn returns [provisionalSink] as a cluster can store it. Formats before 7 lack the setting
// "provisional".
func provisionalSinkIn(meta *nodev1.MetaState) string {
	if meta.GetActiveFormat() < format.CallControl {
		return `{"tenants": ["*"]}`
	}
	return provisionalSink
}

// warnOfUnreportedCalls prints a warning if the cluster may have nodes that do not report a sink's running calls.
func warnOfUnreportedCalls(ctx context.Context, admin nodev1.AdminServiceClient, out io.Writer, sink string) {
	if s, err := admin.Status(ctx, &nodev1.StatusRequest{}); err == nil && s.GetMeta().GetActiveFormat() < format.CallControl {
		fmt.Fprintf(out, "warning: nodes of 0.5.0 do not report their running calls: wait for the timeout of sink %s before you stop one\n", sink)
	}
}
