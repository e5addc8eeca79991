package server

import (
	"maps"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// ownWorkers describes the connections of this node's workers.
func (s *Server) ownWorkers() (list []*nodev1.WorkerInfo) {
	for _, w := range s.Workers.Workers() {
		if s.Workers.IsCurrent(&w) { // an earlier library may have another hash for it
			w.Manifest = s.MetaState().GetApps()[w.App].GetCurrent().GetHash()
		}
		list = append(list, &nodev1.WorkerInfo{
			App: w.App, Name: w.Name, Manifest: w.Manifest, LibraryVersion: w.LibraryVersion, Stopping: w.Leaving,
			RecentTasks: w.Recent.Tasks, RecentFailures: w.Recent.Failures,
		})
	}
	return list
}

// workersOf joins the connections that the nodes report into one entry for each of an app's workers.
func workersOf(name string, app *nodev1.App, reports map[string]*nodev1.NodeApps) []*nodev1.WorkerInfo {
	// A worker can offer several hashes. The last of these that it has is shown.
	versions := []string{app.GetPrevious().GetHash(), app.GetNext().GetHash(), app.GetCurrent().GetHash()}
	byName := map[string]*nodev1.WorkerInfo{}
	for _, node := range slices.Sorted(maps.Keys(reports)) {
		for _, c := range reports[node].GetConnections() {
			if c.GetApp() != name {
				continue
			}
			w := byName[c.GetName()]
			if w == nil {
				w = &nodev1.WorkerInfo{App: name, Name: c.GetName(), Manifest: c.GetManifest(), LibraryVersion: c.GetLibraryVersion()}
				byName[c.GetName()] = w
			}
			if slices.Index(versions, c.GetManifest()) > slices.Index(versions, w.GetManifest()) {
				w.Manifest = c.GetManifest()
			}
			w.Nodes = slices.Compact(append(w.Nodes, node))
			w.Stopping = w.GetStopping() || c.GetStopping()
			w.RecentTasks += c.GetRecentTasks()
			w.RecentFailures += c.GetRecentFailures()
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *nodev1.WorkerInfo) int { return strings.Compare(a.GetName(), b.GetName()) })
}
