package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
)

// check is one comparison of a program with a cluster.
type check struct {
	*Cluster
	program  string
	registry *model.Registry
	own      map[string]*model.Definition
	report   Report
	bad      *nodev1.BadValues // see badValues
}

// Judge reports what would change if a program were deployed to the cluster. The program is an app's name, or
// [Compiled]. The registry has its kinds, and may have those of other programs.
func (c *Cluster) Judge(program string, registry *model.Registry) (*Report, error) {
	run := &check{Cluster: new(*c), program: program, registry: registry, own: kindsOf(registry, program), report: Report{Changes: []Change{}, Partial: c.ListedPerShard > 0}}
	run.takenKinds()
	run.unchecked()
	run.waitingMessages()
	run.unfinishedJobs()
	run.kinds()
	run.sagas()
	if err := run.messages(); err != nil {
		return nil, err
	}
	return &run.report, nil
}

// takenKinds reports the kinds whose names the program cannot have, and leaves them out of the comparison.
func (c *check) takenKinds() {
	free := map[string]*nodev1.KindHistory{}
	for name, def := range c.own {
		if text := c.taken(def); text != "" {
			c.report.Add(Change{Breaks: true, NameTaken: true, Subject: "kind " + name, Text: text})
			delete(c.own, name)
		} else {
			free[name] = &nodev1.KindHistory{Schema: Describe(def)}
		}
	}
	c.History = c.History.yieldExamples(c.program, free)
}

// taken says why the program cannot have a kind's name, or returns "".
func (c *check) taken(def *model.Definition) string {
	name := def.Name()
	switch kind, owner := c.History.Kind(name); {
	case c.program == Compiled && IsExample(def) && c.History.AppInPlaceOf(name) != "":
		return ExampleDisplaced(owner)
	case c.program == Compiled || owner == c.program || kind == nil:
		return ""
	case c.History.HadExample(name) && !IsExample(def):
		return ExampleKeepsName(!kind.GetRemoved(), c.Stored[name])
	case kind.GetRemoved():
		return ""
	case owner == Compiled:
		return "it is compiled into the nodes; rename it, or remove it from their binary first"
	default:
		return fmt.Sprintf("it belongs to the app %s; rename it, or remove it from that app first", owner)
	}
}

// deployed returns the kinds of the program's latest version.
func (c *check) deployed() map[string]*nodev1.KindHistory {
	kinds := maps.Clone(c.History.program(c.program).GetKinds())
	maps.DeleteFunc(kinds, func(_ string, kind *nodev1.KindHistory) bool { return kind.GetRemoved() })
	return kinds
}

// concerns reports whether the program is responsible for a kind's data. The compiled kinds are responsible
// for all that no app has, such as the events on their way to sinks.
func (c *check) concerns(kind string) bool {
	_, owner := c.History.Kind(kind)
	return c.own[kind] != nil || owner == c.program
}

// waitingFor counts the waiting messages that the program must decode, whoever sent them. A sink has no message
// types of its own, and uses those of the sender.
func (c *check) waitingFor() map[waitingType]Amount {
	own := map[waitingType]Amount{}
	for t, amount := range c.waiting {
		if kind, _ := c.History.Kind(t.kind); c.concerns(t.kind) || kind == nil && c.concerns(t.sender) {
			t.sender = ""
			own[t] = own[t].plus(amount)
		}
	}
	return own
}

// mayBeEvicted reports whether the history may have forgotten the program, or a kind that has stored data.
func (c *check) mayBeEvicted() bool {
	programs := c.History.Stored().GetPrograms()
	if programs[evicted] == nil {
		return false
	}
	for name := range c.own {
		if kind, _ := c.History.Kind(name); kind == nil && len(c.Stored[name].GetStates()) > 0 {
			return true
		}
	}
	return programs[c.program] == nil
}

// unchecked adds a warning for everything that the check could not compare.
func (c *check) unchecked() {
	d := &diff{subject: "cluster"}
	if c.Uncounted != "" {
		d.add(false, "the types of stored states, tables and journal entries were not checked: %s", c.Uncounted).
			refuseIf(c.Uncounted != CountSkipped && !c.SagasUnread && len(c.deployed()) > 0) // such a token can only preview
	}
	if c.History.Stored().GetIncomplete() {
		d.add(false, "the history of schemas lacks some earlier versions, because it has reached its limit of %d bytes or could not read them, "+
			"so a reused number may go unnoticed", MaxBytes)
	} else if c.mayBeEvicted() {
		d.add(false, "the history of schemas has reached its limit of %d bytes, and lacks some removed apps. If one of them had this app's name or kinds, "+
			"a reused number may go unnoticed", MaxBytes)
	}
	if c.HiddenJobs > 0 {
		d.add(false, "the fields in the commands of %s were not checked: the token is for another tenant", textutil.Count(c.HiddenJobs, "unfinished job"))
	}
	if c.ListedPerShard > 0 {
		d.add(false, "only the first %d timers and waiting events of each shard were checked", c.ListedPerShard)
	}
	c.report.Add(d.changes...)
}

// waitingMessages reports the timers, undelivered events and jobs' commands that the new version could not
// handle.
func (c *check) waitingMessages() {
	deployed := c.deployed()
	for t, amount := range c.waitingFor() {
		change, def := Change{Breaks: true, Subject: t.message, Amount: amount}, c.registry.Kind(t.kind)
		switch {
		case def == nil && deployed[t.kind] != nil:
			change.Text = fmt.Sprintf("its kind %q is not in this version", t.kind)
		case def == nil && messageIn(c.registry, protoreflect.FullName(t.message)) == nil:
			change.Text = fmt.Sprintf("it is on its way to %q, and this version lacks the message", t.kind)
		case def != nil && t.command && def.Command(t.message) == nil:
			change.Text = fmt.Sprintf("kind %q does not handle this command", t.kind)
		case def != nil && !t.command && def.Event(t.message) == nil && !ownEvent(t.message):
			change.Text = fmt.Sprintf("kind %q does not handle this event", t.kind)
		default:
			continue
		}
		c.report.Add(change)
	}
}

// unfinishedJobs reports the jobs that could not go on with the new version.
func (c *check) unfinishedJobs() {
	const remedy = `let the job finish, or run "writ jobs cancel"`
	own := slices.DeleteFunc(slices.Clone(c.jobs), func(job *nodev1.JobSpec) bool { return !c.concerns(job.GetKind()) })
	for i, job := range own {
		d := &diff{subject: fmt.Sprintf("job %s of tenant %s", job.GetName(), job.GetTenant())}
		if c.AnonymousJobs {
			d.subject = fmt.Sprintf("unfinished job %d of %d", i+1, len(own))
		}
		switch def := c.registry.Kind(job.GetKind()); {
		case def == nil:
			d.add(true, "its kind %q is not in this version; %s", job.GetKind(), remedy)
		case job.GetIndex() != "" && !slices.Contains(def.Indexes(), job.GetIndex()):
			d.add(true, "it selects entities by the index %q, which is not in this version; %s", job.GetIndex(), remedy)
		default:
			path, found := unknownInCommand(def, job)
			if c.AnonymousJobs {
				path = "in " + string(job.GetCommand().MessageName())
			}
			if found {
				d.add(true, "its command has a field or an enum value that is not in this version (%.256s); %s", path, remedy)
			}
		}
		c.report.Add(d.changes...)
	}
}

// unknownInCommand returns the path of a part of a job's command that the kind does not know. Unlike a timer, a
// job cannot go on without it, because some of its entities have already executed the whole command.
func unknownInCommand(def *model.Definition, job *nodev1.JobSpec) (path string, found bool) {
	h := def.Command(string(job.GetCommand().MessageName()))
	if h == nil {
		return "", false
	}
	command := h.Type.New().Interface()
	if err := proto.Unmarshal(job.GetCommand().GetValue(), command); err != nil {
		return err.Error(), true
	}
	if err := fieldtype.Error(fieldtype.CheckInput(command)); err != nil {
		return err.Error(), true
	}
	return model.UnknownField(command)
}

// ownEvent reports whether the named event type is one that Writ handles itself, so that a kind needs no
// handler for it. These events carry a source's command or a journal's entries.
func ownEvent(name string) bool {
	return name == "writ.source.v1.Command" || strings.HasPrefix(name, "writ.journal.v1.")
}

// kinds compares each kind with its history and with its stored data.
func (c *check) kinds() {
	for name := range c.deployed() {
		if c.registry.Kind(name) == nil {
			d := &diff{subject: "kind " + name}
			d.affect(false, Amount{States: sum(c.Stored[name].GetStates())},
				"it is not in this version; its entities stay stored, but take no commands or events")
			c.report.Add(d.changes...)
		}
	}
	for name, def := range c.own {
		history, _ := c.History.Kind(name)
		k := &kindDiff{
			subject: "kind " + name, cluster: c.Cluster, registry: c.registry, def: def,
			history: history, old: history.GetSchema(), next: Describe(def), stored: c.Stored[name],
		}
		k.compare()
		for _, change := range k.changes {
			if change.Breaks && !change.keepsValues {
				change.Misreads = []string{name}
			}
			c.report.Add(change)
		}
	}
}

// messages compares the program's messages with their histories, field by field.
func (c *check) messages() error {
	sources, err := c.History.sources(c.program, slices.Collect(maps.Keys(c.own)))
	if err != nil {
		return err
	}
	deployed := func(from source, name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
		if from.messages[name] != nil || c.Message == nil {
			return from.messages[name], nil
		}
		return c.Message(name)
	}
	kinds, all := describeKinds(c.registry, c.program)
	affected := map[protoreflect.FullName]Amount{}
	for message, amount := range c.amounts() {
		d, err := deployed(sources[0], protoreflect.FullName(message))
		if err != nil {
			return err
		}
		inside := messageSet{}
		inside.add(d)
		for name := range inside.withEnums() {
			affected[name] = affected[name].plus(amount)
			if c.program == Compiled { // handlers may store and emit messages that their kind does not declare
				all.add(linkedMessage(name))
			}
		}
	}
	used := members(all, isCurrent)
	for i, from := range sources {
		walk, old := newSchemaWalk(), maps.Clone(from.messages)
		for _, p := range from.pairs(kinds, all) {
			was, err := deployed(from, p.deployed)
			if err != nil {
				return err
			}
			if was != nil {
				walk.message(was, p.next)
				if from.messages[p.deployed] == nil {
					old.addNested(was.ParentFile().Messages())
				}
			}
		}
		if i == 0 {
			walk.removed(c.registry, old)
		}
		// A rollback may take a reserved number back for the field that had it.
		walk.changes = slices.DeleteFunc(walk.changes, func(change Change) bool {
			was := from.removed[change.reserved[0]]
			return was != "" && was == used[change.reserved[1]]
		})
		for number, is := range used {
			if was, reused := from.removed[number]; reused && was != is {
				d := &diff{subject: number[strings.LastIndexByte(number, ' ')+1:]}
				d.reuse(number, was, is)
				walk.changes = append(walk.changes, d.changes...)
			}
		}
		if walk.changes, err = c.judgeValues(c.judgeGiven(walk.changes)); err != nil {
			return err
		}
		inJSON := c.storedAsJSON(from.messages)
		for j, change := range walk.changes {
			if subject := protoreflect.FullName(change.Subject); inJSON[subject] && affected[subject] == (Amount{}) {
				walk.changes[j] = change.ofJSON()
			}
		}
		c.addMessageChanges(walk.changes, affected, func(kind string) messageSet {
			stored := all.storedBy(kinds[kind])
			maps.Copy(stored, from.messages.storedBy(from.kinds[kind]))
			return stored
		})
	}
	return nil
}

// storedAsJSON returns the messages and enums that occur only in the replies of sinks, both in the new version
// and in the history.
func (c *check) storedAsJSON(history messageSet) map[protoreflect.FullName]bool {
	replies, encoded, wasEncoded := messageSet{}, messageSet{}, messageSet{}
	for _, def := range c.own {
		for name, m := range encodedMessages(c.registry, def) {
			encoded.add(m)
			wasEncoded.add(history[name])
		}
		for name := range storedMessages(c.registry, def) {
			replies.add(history[name])
		}
	}
	names, is, was := replies.withEnums(), encoded.withEnums(), wasEncoded.withEnums()
	maps.DeleteFunc(names, func(name protoreflect.FullName, _ bool) bool { return is[name] || was[name] })
	return names
}

// addMessageChanges adds changes of messages to the report, with the data and the kinds that they affect.
func (c *check) addMessageChanges(changes []Change, affected map[protoreflect.FullName]Amount, storedBy func(kind string) messageSet) {
	var kinds map[protoreflect.FullName][]string // by the messages and enums that they store
	for _, change := range changes {
		subject := protoreflect.FullName(change.Subject)
		change.Amount = affected[subject]
		change.refuseIf(change.undeclaredName != nil && c.mayHave(change.Amount) && !c.wasPrevious(change.undeclaredName))
		if change.Breaks && !change.keepsValues {
			if kinds == nil {
				kinds = map[protoreflect.FullName][]string{}
				for _, kind := range slices.Sorted(maps.Keys(c.own)) {
					for name := range storedBy(kind).withEnums() {
						kinds[name] = append(kinds[name], kind)
					}
				}
			}
			change.Misreads = kinds[subject]
		}
		c.report.Add(change)
	}
}

// wasPrevious reports whether the previous version had a field or an enum's value with the same name and number.
func (c *check) wasPrevious(d protoreflect.Descriptor) bool {
	previous, _ := decodeMessages(c.Previous.GetDescriptors()) // without them, nothing returns
	names := members(previous, func(was protoreflect.Descriptor) bool { return was.Name() == d.Name() })
	if f, isField := d.(protoreflect.FieldDescriptor); isField {
		return names[member(f.Number(), d.Parent())] != ""
	}
	return names[member(d.(protoreflect.EnumValueDescriptor).Number(), d.Parent())] != ""
}

// amounts returns, for each message type, how much of the program's stored data has that type.
func (c *check) amounts() map[string]Amount {
	byType := map[string]Amount{}
	add := func(kind, message string, amount Amount) {
		if c.concerns(kind) {
			byType[message] = byType[message].plus(amount)
		}
	}
	for t, amount := range c.waitingFor() {
		byType[t.message] = byType[t.message].plus(amount)
	}
	for _, open := range c.Sagas {
		add(open.GetKind(), open.GetCommand(), Amount{Sagas: open.GetCount()})
		for _, request := range open.GetNeededRequests() {
			to, message, _ := strings.Cut(request, "/")
			if !c.concerns(to) {
				to = open.GetKind()
			}
			add(to, message, Amount{Sagas: open.GetCount()})
		}
	}
	for name, kind := range c.Stored {
		for message, n := range kind.GetStates() {
			add(name, message, Amount{States: n})
		}
		for _, table := range kind.GetTables() {
			for message, n := range table.GetEntities() {
				add(name, message, Amount{Tables: n})
			}
		}
		for _, j := range kind.GetJournals() {
			for message, n := range j.GetEntries() {
				add(name, message, Amount{JournalEntries: n})
			}
		}
	}
	return byType
}

func sum(byType map[string]uint64) (total uint64) {
	for _, n := range byType {
		total += n
	}
	return total
}

// shortName returns a message's name without its package, as HTTP clients write it.
func shortName(name string) string { return string(protoreflect.FullName(name).Name()) }

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(name string) bool { return slices.Contains(others, name) })
}
