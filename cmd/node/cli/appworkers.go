package cli

import (
	"cmp"
	"fmt"
	"io"

	nodev1 "writ/proto/writ/node/v1"
)

// workerJSON describes one worker in the output of "writ apps list".
type workerJSON struct {
	Name           string   `json:"name"`
	Version        string   `json:"version"`
	LibraryVersion string   `json:"library_version"`
	Nodes          []string `json:"nodes"`
	Stopping       bool     `json:"stopping,omitempty"`
	RecentTasks    uint64   `json:"recent_tasks"`
	RecentFailures uint64   `json:"recent_failures"`
}

func describeWorkers(app *nodev1.AppInfo) (list []workerJSON) {
	for _, w := range app.GetWorkers() {
		list = append(list, workerJSON{
			Name: w.GetName(), Version: w.GetManifest(), LibraryVersion: cmp.Or(w.GetLibraryVersion(), "unknown"), Nodes: w.GetNodes(),
			Stopping: w.GetStopping(), RecentTasks: w.GetRecentTasks(), RecentFailures: w.GetRecentFailures(),
		})
	}
	return list
}

func printWorkers(out io.Writer, workers []workerJSON) {
	if len(workers) == 0 {
		return
	}
	table := newTable(out, "  WORKER", "VERSION", "LIBRARY", "NODES", "TASKS (5 MIN)", "FAILURES")
	for _, w := range workers {
		if w.Stopping {
			w.Name += " (stopping)"
		}
		fmt.Fprintf(table, "  %s\t%.12s\t%s\t%d\t%d\t%d\n", w.Name, w.Version, w.LibraryVersion, len(w.Nodes), w.RecentTasks, w.RecentFailures)
	}
	table.end()
}
