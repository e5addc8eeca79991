package mirror

import (
	"fmt"
	"slices"
	"strings"

	"writ/internal/services/query"
)

// origin identifies a cluster. It has the ids of the clusters that it was restored from, the oldest first, and then
// its own id. It is never empty.
type origin []string

func (o origin) id() string { return o[len(o)-1] }

// lineage returns the id that a cluster shares with all clusters that were restored from it.
func (o origin) lineage() string { return o[0] }

// mayWrite reports whether the cluster may write a table with this cursor and lineage. The tables of 0.7.0 have no
// lineage. A user clears the cursor to permit any cluster.
func (o origin) mayWrite(cursor, lineage string) bool {
	owner := query.ClusterOf(cursor)
	return owner == "" || lineage == o.lineage() || slices.Contains(o, owner)
}

// isForeign reports whether a cursor is that of another cluster, related or not.
func (o origin) isForeign(cursor string) bool {
	owner := query.ClusterOf(cursor)
	return owner != "" && owner != o.id()
}

// unrelated returns the refusal of a cluster.
func (d *database) unrelated(from origin, cursor string, kinds ...string) error {
	var literals []string
	for _, name := range kinds {
		literals = append(literals, "'"+strings.ReplaceAll(name, "'", "''")+"'")
	}
	return &setupError{fmt.Errorf("the schema %s mirrors the cluster %s, but --addr leads to the unrelated cluster %s, so nothing was changed: "+
		"correct --addr, or choose another --schema. To replace the rows on purpose, stop the other cluster's mirrors, and clear the cursors: "+
		"UPDATE %s SET cursor = '' WHERE kind IN (%s)",
		d.schema, query.ClusterOf(cursor), from.id(), d.name("_cursors"), strings.Join(literals, ", "))}
}
