package entitytest

import (
	"context"

	nodev1 "writ/proto/writ/node/v1"
)

// CountStored counts the world's data as a node does for "writ check".
func (w *World) CountStored(ctx context.Context) (*nodev1.CountStoredResponse, error) {
	return w.node.Load().catalog.CountStored(ctx, &nodev1.CountStoredRequest{})
}

// TolerateFault is like ExpectFault, but does not require the fault to occur.
func (w *World) TolerateFault(text string) {
	w.runLog.mu.Lock()
	defer w.runLog.mu.Unlock()
	w.runLog.expected[text] = true
}
