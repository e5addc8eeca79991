package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"writ/internal/services/backup/restore"
)

// printRestore prints the report of a restore or a forced recovery as text.
func printRestore(w io.Writer, r *restore.Report, dir string) {
	operation, advice := "restore", "If an intact backup is recent enough, restore that with --backup or --at."
	if r.Forced {
		operation, advice = "recovery", "If you can still start a majority of the nodes, do that instead: it loses no data."
	}
	if r.Done {
		fmt.Fprintf(w, "Cluster %s is restored as cluster %s, epoch %d.\n\n", r.FormerClusterID, r.ClusterID, r.Epoch)
	} else {
		fmt.Fprintf(w, "Preview of the %s of cluster %s. Nothing is changed.\n\n", operation, r.FormerClusterID)
	}
	table := newTable(w, "SHARD", "FROM", "INDEX", "ENTITIES", "KEYS", "LAST COMMAND")
	for _, s := range r.Shards {
		table.row(s.Shard, cmp.Or(s.From, "NOTHING IS LEFT"), s.Index, s.Entities, s.Keys, exactly(s.LastCommand))
	}
	table.end()
	printMissing(w, r)
	printUncommitted(w, r)
	printRepeated(w, r)
	fmt.Fprint(w, `
What clients must know:
- Retrying one of the keys counted above returns its stored outcome.
- Any other key issued before "writ cluster resume" is EXPIRED: its outcome is unknown.
- If such a command is sent with a later issued_at, or with none, it is executed, possibly for the second time.
- Entity versions may have decreased: read them again.

What only you can fence:
- Old nodes exit for good when they contact the resumed cluster. A majority of them that does not keeps serving.
- If you cannot make sure that they are stopped, change the secrets of the sinks at their receivers,
  and give clients new tokens that only the new nodes accept.

`)
	if r.Done {
		fmt.Fprintf(w, `Next:
1. Make sure that no node of the old cluster is running.
2. Start node %s on %s, and the other nodes on empty directories.
3. Run "writ cluster resume". Until then events, sinks, sources and timers are paused.
This report is kept in %s.
`, r.Node, oneLine(dir), oneLine(filepath.Join(dir, restore.ReportFile)))
	} else {
		fmt.Fprintln(w, advice, "Otherwise, add --yes.")
	}
}

func printMissing(w io.Writer, r *restore.Report) {
	fmt.Fprintln(w, "\nWhat may be missing:")
	flags := "--empty-shards"
	if r.Forced {
		flags = "--fill-from and " + flags
		fmt.Fprintln(w, "- In each shard, everything after the last command shown above, even if it was acknowledged.")
		fmt.Fprintln(w, "- The latest changes to the contract, sinks and sources.")
	} else {
		fmt.Fprintf(w, "- Everything after the restore point, %s.\n", exactly(r.Cut))
	}
	for _, s := range r.Shards {
		if s.From == "" {
			fmt.Fprintf(w, "- All entities of shard %d: see %s.\n", s.Shard, flags)
		}
	}
	for _, damage := range r.Damage {
		fmt.Fprintln(w, "- Damaged data:", oneLine(damage))
	}
	if len(r.Lanes) > 0 {
		fmt.Fprintf(w, "- In %s, events that only the source or only the destination has recorded. The lanes keep working; correct the affected entities with commands.\n", count(len(r.Lanes), "lane"))
	}
	printFirst(w, r.Lanes)
	if len(r.PossiblyApplied) > 0 {
		fmt.Fprintf(w, "- In %s, the record of whether the waiting events were applied. These lanes are parked: check each destination, then skip or replay the events.\n",
			count(len(r.PossiblyApplied), "lane"))
	}
	printFirst(w, r.PossiblyApplied)
	if len(r.PossiblyLost) > 0 {
		fmt.Fprintf(w, "- In %s, events that were either lost, or applied before a deleted entity was purged. Check each destination before you correct it.\n",
			count(len(r.PossiblyLost), "lane"))
	}
	printFirst(w, r.PossiblyLost)
	if r.LanesMayBeIncomplete {
		fmt.Fprintln(w, "- Events that cannot be listed, because their lanes were removed. Compare the entities of the older shards with your own records.")
	}
	if r.Forced && len(r.Sinks) > 0 {
		fmt.Fprintln(w, "- Direct calls of sagas to sinks. This report cannot list them, because only their sagas recorded them.")
		fmt.Fprintln(w, "  Compare each receiver's records with your entities, from the oldest last command shown above.")
	}
	if len(r.ReadModels) > 0 {
		fmt.Fprintf(w, "- Correct results of %s, which commands cannot fix. To rebuild a read model from its journals, raise its revision.\n",
			count(len(r.ReadModels), "read model"))
	}
	printFirst(w, r.ReadModels)
}

func printFirst[T fmt.Stringer](w io.Writer, list []T) {
	for _, item := range list[:min(len(list), findingsShown)] {
		fmt.Fprintln(w, "   ", item)
	}
	if more := len(list) - findingsShown; more > 0 {
		fmt.Fprintf(w, "    and %d more: --json and %s list all\n", more, restore.ReportFile)
	}
}

func printUncommitted(w io.Writer, r *restore.Report) {
	if len(r.Uncommitted) > 0 {
		fmt.Fprintln(w, "\nPerhaps never committed:")
		fmt.Fprintf(w, "- The data includes %s that the lost nodes may have discarded. A client may have been told that such a command was cancelled.\n", count(len(r.Uncommitted), "change"))
		fmt.Fprintln(w, `- Sinks park the calls that follow from them: see "writ sinks settle".`)
		printFirst(w, r.Uncommitted)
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
	if r.StableKeys {
		fmt.Fprintln(w, "- The events that these emit get new IDs, but the same idempotency keys as in the old cluster.")
		fmt.Fprintln(w, `- http sinks repeat such calls within their key_window. Other calls of http and mail sinks are parked: see "writ sinks settle".`)
	} else if len(r.Sinks) > 0 {
		fmt.Fprintln(w, "- The events that these emit get new IDs, so receivers cannot recognize them as duplicates.")
		fmt.Fprintln(w, `- http and mail sinks park each call that was pending, or is caused by a pending event, unless the receiver deduplicates it: see "writ sinks settle".`)
		fmt.Fprintln(w, `- Run "writ cluster upgrade" before you resume, so that they also park the calls that timers and sources repeat.`)
	}
}

// exactly formats a time to the millisecond.
func exactly(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z")
}
