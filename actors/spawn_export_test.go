package actors

import "strings"

// Actors counts the live actors of all shards.
func (r *Runtime) Actors() (n int) {
	for _, name := range r.system.ProcessRegistry.LocalPIDs.LocalPIDs[0].Keys() {
		if strings.HasPrefix(name, "shard-") {
			n++
		}
	}
	return n
}
