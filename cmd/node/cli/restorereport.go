package cli

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"writ/internal/backup/restore"
)

// printRestore writes the report of a restore or a forced recovery for a person.
func printRestore(out io.Writer, r *restore.Report, dir string) error {
	w := &bytes.Buffer{}
	until := "the recovery"
	if r.Done {
		until = exactly(r.RestoredAt)
		fmt.Fprintf(w, "Cluster %s is restored as cluster %s, epoch %d.\n\n", r.FormerClusterID, r.ClusterID, r.Epoch)
	} else {
		fmt.Fprintf(w, "Preview of the recovery of cluster %s. Nothing is changed.\n\n", r.FormerClusterID)
	}
	table := newTable(w)
	_ = row(table, "SHARD", "FROM", "INDEX", "ENTITIES", "KEYS", "LAST COMMAND") // a buffer does not fail
	for _, s := range r.Shards {
		_ = row(table, s.Shard, or(s.From, "NOTHING IS LEFT"), s.Index, s.Entities, s.Keys, exactly(s.LastCommand))
	}
	_ = table.Flush()
	printMissing(w, r)
	printRepeated(w, r)
	fmt.Fprintf(w, `
What clients must know:
- Retrying one of the keys counted above returns its stored outcome.
- Any other key issued before %s is EXPIRED: its outcome is unknown.
- If such a command is sent with a later issued_at, or with none, it is executed, possibly for the second time.
- Entity versions may have decreased: read them again.

`, until)
	if r.Done {
		fmt.Fprintf(w, `Next:
1. Make sure that no node of the old cluster is running.
2. Start node %s on %s, and the other nodes on empty directories.
3. Run "writ cluster resume". Until then events, sinks and sources are paused.
This report is kept in %s.
`, r.Node, oneLine(dir), oneLine(filepath.Join(dir, restore.ReportFile)))
	} else {
		fmt.Fprintln(w, "If you can still start a majority of the nodes, do that instead: it loses no data. Otherwise, add --yes.")
	}
	_, err := w.WriteTo(out)
	return err
}

func printMissing(w io.Writer, r *restore.Report) {
	fmt.Fprintln(w, "\nWhat may be missing:")
	if r.Forced {
		fmt.Fprintln(w, "- In each shard, everything after the last command shown above, even if it was acknowledged.")
		fmt.Fprintln(w, "- The latest changes to the contract, sinks and sources.")
	} else {
		fmt.Fprintf(w, "- Everything after the restore point, %s.\n", exactly(r.Cut))
	}
	for _, s := range r.Shards {
		if s.From == "" {
			fmt.Fprintf(w, "- All entities of shard %d: see --fill-from and --empty-shards.\n", s.Shard)
		}
	}
	for _, damage := range r.Damage {
		fmt.Fprintln(w, "- Damaged data:", oneLine(damage))
	}
	if len(r.Lanes) > 0 {
		fmt.Fprintf(w, "- In %s, events that only the source or only the destination has recorded. The lanes keep working; correct the affected entities with commands.\n", count(len(r.Lanes), "lane"))
	}
	for i, lane := range r.Lanes {
		if i == findingsShown {
			fmt.Fprintf(w, "    and %d more: --json and %s list all\n", len(r.Lanes)-i, restore.ReportFile)
			break
		}
		fmt.Fprintln(w, "   ", oneLine(fmt.Sprint(lane)))
	}
}

func printRepeated(w io.Writer, r *restore.Report) {
	fmt.Fprintln(w, "\nPossible duplicates:")
	for _, name := range slices.Sorted(maps.Keys(r.Sinks)) {
		fmt.Fprintf(w, "- Sink %s sends %s under the old ids.\n", oneLine(name), number(r.Sinks[name], "waiting event", "waiting events"))
	}
	fmt.Fprintf(w, "- Entities handle %s and %s.\n", number(r.Events, "waiting event", "waiting events"), number(r.TimersDue, "timer that is due", "timers that are due"))
	for _, name := range r.Sources {
		fmt.Fprintf(w, "- Source %s continues from its restored checkpoint. Records that the external system no longer has, or does not resend, are lost.\n", oneLine(name))
	}
	if len(r.Sinks) > 0 {
		fmt.Fprintln(w, "- The events that these emit get new IDs, so receivers cannot recognize them as duplicates.")
		fmt.Fprintln(w, `- http and mail sinks park each call that was pending, or is caused by a pending event, unless the receiver deduplicates it: see "writ sinks settle".`)
	}
}

// exactly writes a time to the millisecond.
func exactly(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z")
}
