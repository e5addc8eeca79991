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
- The keys counted above replay.
- Any other key issued before %s is EXPIRED: its outcome is unknown.
- Sent with a later issued_at, or with none, such a command is executed, perhaps a second time.
- Versions of entities may have gone back: read them again.

`, until)
	if r.Done {
		fmt.Fprintf(w, `Next:
1. Make sure that no node of the former cluster runs.
2. Start node %s on %s, and the other nodes on empty directories.
3. Run "writ cluster resume". Until then events, sinks and sources are paused.
This report is kept in %s.
`, r.Node, oneLine(dir), oneLine(filepath.Join(dir, restore.ReportFile)))
	} else {
		fmt.Fprintln(w, "If a majority of the nodes can still be started, do that: it loses nothing. If not, add --yes.")
	}
	_, err := w.WriteTo(out)
	return err
}

func printMissing(w io.Writer, r *restore.Report) {
	fmt.Fprintln(w, "\nWhat may be missing:")
	if r.Forced {
		fmt.Fprintln(w, "- In each shard, all that came after its last command, even if it was acknowledged.")
		fmt.Fprintln(w, "- The latest changes of contract, sinks and sources.")
	} else {
		fmt.Fprintf(w, "- All that came after the cut, %s.\n", exactly(r.Cut))
	}
	for _, s := range r.Shards {
		if s.From == "" {
			fmt.Fprintf(w, "- All entities of shard %d: see --fill-from and --empty-shards.\n", s.Shard)
		}
	}
	for _, damage := range r.Damage {
		fmt.Fprintln(w, "- What is damaged:", oneLine(damage))
	}
	if len(r.Lanes) > 0 {
		fmt.Fprintf(w, "- Events that only one end of their lane knows, in %s. The lanes go on; correct their entities with commands.\n", count(len(r.Lanes), "lane"))
	}
	for i, lane := range r.Lanes {
		if i == findingsShown {
			fmt.Fprintf(w, "    and %d more: --json and %s list all\n", len(r.Lanes)-i, restore.ReportFile)
			break
		}
		fmt.Fprintln(w, "   ", lane)
	}
}

func printRepeated(w io.Writer, r *restore.Report) {
	fmt.Fprintln(w, "\nWhat may happen again:")
	for _, name := range slices.Sorted(maps.Keys(r.Sinks)) {
		fmt.Fprintf(w, "- Sink %s sends %s under the old ids.\n", oneLine(name), number(r.Sinks[name], "waiting event", "waiting events"))
	}
	fmt.Fprintf(w, "- Entities handle %s and %s.\n", number(r.Events, "waiting event", "waiting events"), number(r.TimersDue, "timer that is due", "timers that are due"))
	for _, name := range r.Sources {
		fmt.Fprintf(w, "- Source %s goes on from where it stood. What its system no longer has, or does not send again, is missing.\n", oneLine(name))
	}
	if len(r.Sinks) > 0 {
		fmt.Fprintln(w, "- What these emit has new ids, so receivers cannot tell that it is a repetition.")
		fmt.Fprintln(w, `- Sinks for http and mail park a call that waited, or comes of an event that waited, unless its receiver would recognise it: see "writ sinks settle".`)
	}
}

// exactly writes a time to the millisecond.
func exactly(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z")
}
