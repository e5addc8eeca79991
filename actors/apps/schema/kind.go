package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// kindDiff compares one kind in the new binary with that kind's deployed schema and stored data.
type kindDiff struct {
	diff
	registry *model.Registry
	cluster  *Cluster
	def      *model.Definition
	// history is nil if the kind is new. Even a new kind can have stored data, from before the history began.
	history *nodev1.KindHistory
	// old is the latest schema in the history, if the nodes report one.
	old, next *nodev1.KindSchema
	stored    *nodev1.KindStorage
}

func (k *kindDiff) compare() {
	k.states()
	k.tables()
	k.journals()
	k.commands()
	k.handlers()
	k.readModel()
	if k.old.GetOptions() != nil {
		k.options()
	}
}

// remedy returns the advice that applies to the kind, which is compiled or belongs to an app.
func (k *kindDiff) remedy(compiled, app string) string {
	if k.def.App == Compiled {
		return compiled
	}
	return app
}

// keepName is the remedy for an app that has renamed a message.
const keepName = "keep the message's name (to rename its class in Python, set proto_name to the former name)"

// formerName is the remedy for a renamed command.
func (k *kindDiff) formerName(name string) string {
	option := fmt.Sprintf("add the option entity.FormerName(%q)", name)
	return k.remedy(option, fmt.Sprintf("add former_names=[%q] in Python or formerNames: [%[1]q] in TypeScript; in Go, %s", name, option))
}

// readableStates returns the names of the message types that a kind can read as its state: the former types
// that it upgrades, and the current one.
func readableStates(s *nodev1.KindSchema) []string {
	return append(slices.Clone(s.GetFormerStates()), s.GetState())
}

// states checks the kind's state type in both directions. It reports stored states that the new binary cannot
// read, and a new state type that the deployed binary could not read after a rollback.
func (k *kindDiff) states() {
	readable, was, is := readableStates(k.next), k.old.GetState(), k.next.GetState()
	switch stored := k.stored.GetStates(); {
	case k.old == nil:
	case !slices.Contains(readable, was):
		k.affect(true, Amount{States: stored[was]}, "its state changes from %s to %s; %s", was, is, k.remedy("convert the former one with entity.Upgrade", keepName))
	case !slices.Contains(readableStates(k.old), is):
		k.affect(false, Amount{States: sum(stored)}, "its state changes from %s to %s, which the deployed binary cannot read, so the deploy "+
			"cannot be rolled back; to keep that possible, first deploy a binary that has an entity.Upgrade from %[2]s to %[1]s", was, is)
	}
	for message, n := range k.stored.GetStates() {
		if message != was && !slices.Contains(readable, message) {
			k.affect(true, Amount{States: n}, "it cannot read the states that are stored as %s; %s", message,
				k.remedy(`keep an entity.Upgrade from that message until "writ entities types" counts none`, keepName))
		}
	}
	if k.cluster.Uncounted != "" {
		for _, former := range without(k.old.GetFormerStates(), readable) {
			k.add(true, "its entity.Upgrade from %s is removed, and it is not known whether such states are still stored; "+
				"keep it until they can be counted", former)
		}
	}
}

// tables reports the tables whose message type in the new binary differs from the deployed type, or from the
// type of their stored entries.
func (k *kindDiff) tables() {
	declared, deployed := k.next.GetOptions().GetTables(), k.old.GetOptions().GetTables()
	// A changed table type is not a breaking change if the kind is a read model whose revision increases,
	// because the new revision builds its own tables. Queries then fail only until that revision starts to
	// serve reads.
	breaks := k.next.GetOptions().GetRevision() <= k.old.GetOptions().GetRevision()
	for name, was := range deployed {
		switch is := declared[name]; {
		case is == "" || is == was:
		case upgradesTable(k.next, name, was):
			if !upgradesTable(k.old, name, is) {
				k.affect(false, Amount{Tables: sum(k.stored.GetTables()[name].GetEntities())}, "the entries of table %q change from %s to %s, which the deployed binary cannot "+
					"read, so the deploy cannot be rolled back; to keep that possible, first deploy a binary that has an entity.UpgradeTable from %[3]s to %[2]s", name, was, is)
			}
		default:
			k.affect(breaks, Amount{Tables: k.stored.GetTables()[name].GetEntities()[was]},
				"the entries of table %q change from %s to %s, so stored entries cannot be read; use a new table, or %s", name, was, is, k.remedy("entity.UpgradeTable", keepName))
		}
	}
	k.removedTables()
	for name, table := range k.stored.GetTables() {
		for message, n := range table.GetEntities() {
			switch is := declared[name]; {
			// Report nothing if the type is unchanged, or if the loop above has already reported the change.
			case is == message, is != "" && message == deployed[name], upgradesTable(k.next, name, message):
			case is == "" && (deployed[name] != "" || k.def.App != Compiled): // see removedTables
			case upgradesTable(k.old, name, message):
				k.affect(true, Amount{Tables: n}, "it cannot read the entries of table %q that are stored as %s; keep the entity.UpgradeTable "+
					`until "writ entities rewrite" has converted them`, name, message)
			case is != "":
				k.affect(breaks, Amount{Tables: n}, "table %q is declared with %s, but stores %s, so its entries cannot be read; use a new table", name, is, message)
			case messageIn(k.registry, protoreflect.FullName(message)) == nil && k.history.GetFormerTables()[name] != "": // reported when it was removed
			case messageIn(k.registry, protoreflect.FullName(message)) == nil:
				k.affect(breaks, Amount{Tables: n}, "table %q stores %s, which is not in this binary, so its entries cannot be read; keep the message", name, message)
			default:
				k.affect(false, Amount{Tables: n}, "table %q stores %s, and is not declared, so its type was not checked; if the table was renamed, "+
					"restore its name, or it appears empty; if it is still in use, call its Keep", name, message)
			}
		}
	}
	if k.cluster.Uncounted != "" {
		for _, upgrade := range without(k.old.GetOptions().GetTableUpgrades(), k.next.GetOptions().GetTableUpgrades()) {
			if name, former, _ := strings.Cut(upgrade, "/"); declared[name] != former {
				k.add(true, "the entity.UpgradeTable of table %q from %s is removed, and it is not known whether such entries are still stored; "+
					"keep it until they can be counted", name, former)
			}
		}
	}
	if k.stored.GetMoreTables() {
		k.add(false, "it has too many different tables, and only the first %d were checked", len(k.stored.GetTables()))
	}
}

// removedTables reports the tables that the new version no longer declares, and those that it declares again
// with another message. A table that disappears while a new one appears is taken for a renamed one.
func (k *kindDiff) removedTables() {
	declared, deployed, former := k.next.GetOptions().GetTables(), k.old.GetOptions().GetTables(), k.history.GetFormerTables()
	var added []string
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		switch is, was := declared[name], former[name]; {
		case deployed[name] == "" && was == "" && k.stored.GetTables()[name] == nil:
			added = append(added, name)
		case was != "" && was != is && k.cluster.Uncounted != "" && !upgradesTable(k.next, name, was):
			k.add(true, "table %q held %s in an earlier version, and is declared with %s, so stored entries cannot be read; use a new table", name, was, is)
		}
	}
	rebuilt := k.next.GetOptions().GetRevision() > k.old.GetOptions().GetRevision()
	for name := range deployed {
		switch amount := (Amount{Tables: sum(k.stored.GetTables()[name].GetEntities())}); {
		case declared[name] != "", amount.Tables == 0 && k.cluster.Uncounted == "":
		case len(added) > 0 && !rebuilt:
			k.affect(true, amount, "table %q is removed and table %q is new, so a renamed table would appear empty; keep the name %[1]q, "+
				"or if the two are unrelated, remove the former in a later deploy", name, added[0])
			k.last().keepsValues = true
		default:
			k.affect(false, amount, "it no longer declares table %q; the entries stay stored, and their type is not checked", name)
		}
	}
}

// upgradesTable reports whether a kind declares an entity.UpgradeTable that converts the table's entries from
// the named message type.
func upgradesTable(kind *nodev1.KindSchema, table, message string) bool {
	return slices.Contains(kind.GetOptions().GetTableUpgrades(), table+"/"+message)
}

// journals reports journals that are removed, or whose stored entries have another type than the binary expects.
func (k *kindDiff) journals() {
	for name, was := range k.old.GetJournals() {
		switch is := k.next.GetJournals()[name]; is {
		case was:
		case "":
			k.affect(false, k.entries(name), "it no longer keeps journal %q; the entries stay stored, but cannot be read", name)
		default:
			k.affect(true, k.entries(name), "the event of journal %q changes from %s to %s, so stored entries cannot be folded; use a new journal", name, was, is)
		}
	}
	for name, is := range k.next.GetJournals() {
		if was := k.history.GetFormerJournals()[name]; was != "" && was != is && k.cluster.Uncounted != "" {
			k.add(true, "journal %q held %s in an earlier version, and is declared with %s, so stored entries cannot be folded; use a new journal", name, was, is)
		}
		for message, n := range k.stored.GetJournals()[name].GetEntries() {
			if message != is && message != k.old.GetJournals()[name] {
				k.affect(true, Amount{JournalEntries: n}, "journal %q is declared with %s, but stores %s, so its entries cannot be folded; use a new journal", name, is, message)
			}
		}
	}
}

func (k *kindDiff) entries(journal string) Amount {
	return Amount{JournalEntries: sum(k.stored.GetJournals()[journal].GetEntries())}
}

// keyNames maps each command of a schema to the name under which its idempotency keys are stored, or to "" if
// it stores none. If the schema has no options, because it was recorded without them, keyNames assumes that
// every public command stores keys under its own name.
func keyNames(s *nodev1.KindSchema) map[string]string {
	if s.GetOptions() != nil {
		return s.GetOptions().GetKeyNames()
	}
	names := map[string]string{}
	for name := range s.GetCommands() {
		names[name] = name
	}
	return names
}

// successor returns the full name of the command type in the new binary that would receive retries of the
// given deployed command type, or "" if there is none. The two types can be in different proto packages,
// because HTTP clients and the routes of sources name a command without its package.
func successor(def *model.Definition, deployed string) string {
	if h := def.Command(deployed); h != nil {
		return string(h.Type.Descriptor().FullName())
	}
	commands := def.Commands()
	if i := slices.IndexFunc(commands, func(name string) bool { return shortName(name) == shortName(deployed) }); i >= 0 {
		return commands[i]
	}
	return ""
}

// commands reports each command type whose stored idempotency keys the new binary would not find, so that a
// retry would execute again. It also reports each command type that needs a key only in the new binary.
func (k *kindDiff) commands() {
	deployed, all := keyNames(k.old), k.cluster.History.KeyNames(k.def.Name())
	for name, was := range all {
		next := successor(k.def, name)
		_, current := deployed[name]
		_, known := deployed[next]
		switch is := keyNames(k.next)[next]; {
		case !current && known: // judged when the successor was deployed
		case next == "" && current && was != "" && len(keyedAs(keyNames(k.next), was)) == 0:
			k.renamedCommand(name, was, all)
		case next == "" || is == was:
		case was == "":
			k.add(false, "command %s is no longer AtLeastOnce; clients that send no key are refused, and after a rollback a retry executes it again", name)
		// The command is AtLeastOnce in the new binary. The deployed nodes are too old to tell us their
		// kinds' options, so it may be AtLeastOnce there too. Do not report a change.
		case is == "" && k.old.GetOptions() == nil:
		case is == "":
			k.add(true, "command %s becomes AtLeastOnce, so a retry executes it again", name)
		case next != name && len(k.def.Command(next).FormerNames) == 0:
			k.add(true, "command %s moves to %s, so a retry with the same key executes it again; %s", name, next, k.formerName(was))
		default:
			k.add(true, "the keys of command %s are stored under %s and would be looked up under %s, so a retry executes it again; "+
				"its first former name must be %[2]s, or absent if that is its own name", next, was, is)
		}
	}
}

// renamedCommand reports a removed command if a new one looks like it under another name. The map has the key
// names of all commands that the kind has had.
func (k *kindDiff) renamedCommand(name, keyName string, known map[string]string) {
	old := k.cluster.History.Message(k.def.Name(), protoreflect.FullName(name))
	if old == nil && k.cluster.Message != nil {
		old, _ = k.cluster.Message(protoreflect.FullName(name)) // the comparison of messages reports a failure
	}
	for _, next := range k.def.Commands() {
		h := k.def.Command(next)
		if _, earlier := known[next]; earlier || old == nil || len(keyedAs(known, h.KeyName)) > 0 {
			continue
		}
		if similar, same := resembles(old, h.Type.Descriptor()); similar {
			k.add(true, "command %s is removed and command %s is new, so if it was renamed, a retry with the same key executes it again; %s; "+
				"or if the two are unrelated, remove the former in a later deploy", name, next, k.formerName(keyName))
			k.last().keepsValues = !same
			return
		}
	}
}

// resembles compares two messages of different names. They are similar if they share a field, or if the old one
// has none. They are the same if they have fields, and all of those have the same numbers, names and encodings.
func resembles(old, next protoreflect.MessageDescriptor) (similar, same bool) {
	var fields, shared, named int
	for i := range old.Fields().Len() {
		was := old.Fields().Get(i)
		if IsRemoved(was) && isCurrent(old) {
			continue
		}
		fields++
		if is := next.Fields().ByNumber(was.Number()); is != nil && encoding(is) == encoding(was) {
			shared++
			if is.Name() == was.Name() {
				named++
			}
		}
	}
	return fields == 0 || shared > 0, fields > 0 && named == fields && named == next.Fields().Len()
}

// handlers reports the commands, queries and events that the new binary no longer handles. It also reports
// changes to the types of replies.
func (k *kindDiff) handlers() {
	for name, reply := range k.old.GetCommands() {
		k.handler("command", name, reply, k.def.Command(name))
	}
	for name, reply := range k.old.GetQueries() {
		k.handler("query", name, reply, k.def.Query(name))
	}
	for name := range k.old.GetOptions().GetKeyNames() {
		if _, public := k.old.GetCommands()[name]; !public && k.def.Command(name) == nil {
			k.add(false, "it no longer handles the private command %s; timers and sources that still send one are parked", name)
		}
	}
	for _, r := range k.old.GetOptions().GetRequests() {
		if model.FindRequest(k.next.GetOptions().GetRequests(), r.GetKind(), r.GetCommand()) == nil {
			k.add(false, "it no longer handles the answers of kind %q to %s; keep the handler until all such requests are answered", r.GetKind(), r.GetCommand())
		}
	}
	for _, event := range k.old.GetEvents() {
		if k.def.Event(event) == nil {
			k.add(false, "it no longer handles event %s; lanes that still bring one are parked", event)
		}
	}
}

func (k *kindDiff) handler(what, name, reply string, h *model.Handler) {
	switch {
	case h == nil || h.Private():
		k.add(false, "it no longer takes %s %s from clients; those that still send it are refused", what, name)
	case reply != "" && h.Reply != nil && string(h.Reply.Descriptor().FullName()) != reply:
		k.add(false, "the reply to %s changes from %s to %s; clients may expect the former", name, reply, h.Reply.Descriptor().FullName())
	}
}
