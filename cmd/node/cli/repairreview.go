package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/stored"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// printRepair prints what a repair has changed, or would change.
func printRepair(std streams, types *adminclient.Types, req *nodev1.RepairEntityRequest, res *nodev1.RepairEntityResponse) {
	printDifference(std.out, types, res)
	if req.GetDelete() {
		fmt.Fprintln(std.out, "  this deletes the entity with its tables, journals and timers")
	}
	if res.GetRepaired() {
		fmt.Fprintf(std.out, "repaired: the entity is at version %d\n", res.GetVersion())
		return
	}
	if res.GetVersion() == 0 {
		fmt.Fprintf(std.err, "warning: %s has not received any command or event yet; check the ID\n", oneLine(nameOf(req.GetEntity())))
	}
	fmt.Fprintf(std.out, "nothing was changed: to repair the entity, add --if-version %d\n", res.GetVersion())
}

// printDifference prints the old values of the fields that a repair changes with "-", and the new ones with "+".
func printDifference(w io.Writer, types *adminclient.Types, res *nodev1.RepairEntityResponse) {
	pair := func(what string, before, after *recordv1.Payload) {
		var was, is string
		if before != nil {
			was = types.Payload(before)
		}
		if after != nil {
			is = types.Payload(after)
		}
		was, is, cleared := changedFields("", was, is)
		if before != nil {
			fmt.Fprintf(w, "- %s %s\n", oneLine(what), was)
		}
		if after != nil {
			fmt.Fprintf(w, "+ %s %s\n", oneLine(what), is)
		}
		if len(cleared) > 0 {
			fmt.Fprintf(w, "  this clears %s\n", oneLine(strings.Join(cleared, ", ")))
		}
	}
	if proto.Equal(res.GetStateBefore(), res.GetStateAfter()) {
		fmt.Fprintln(w, "  the state is the same")
	} else {
		pair("state", res.GetStateBefore(), res.GetStateAfter())
	}
	for _, e := range res.GetEntries() {
		pair(oneLine(e.GetTable()+"/"+stored.KeyText(e.GetKey())), e.GetBefore(), e.GetAfter())
	}
	if more := res.GetChangedEntries() - uint64(len(res.GetEntries())); more > 0 {
		fmt.Fprintf(w, "  and %d more changes to tables\n", more)
	}
}

// changedFields removes the members that two JSON objects share, at any depth, and lists the paths of those
// that only the first has. It returns other texts unchanged.
func changedFields(path, before, after string) (was, is string, cleared []string) {
	var old, next map[string]json.RawMessage
	if json.Unmarshal([]byte(before), &old) != nil || json.Unmarshal([]byte(after), &next) != nil {
		return before, after, nil
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		switch {
		case next[name] == nil:
			cleared = append(cleared, path+name)
		case compactJSON(old[name]) == compactJSON(next[name]):
			delete(old, name)
			delete(next, name)
		default:
			was, is, inner := changedFields(path+name+".", string(old[name]), string(next[name]))
			old[name], next[name], cleared = json.RawMessage(was), json.RawMessage(is), append(cleared, inner...)
		}
	}
	return compactJSON(old), compactJSON(next), cleared
}
