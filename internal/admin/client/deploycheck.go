package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
)

// MaxListed is the most timers, or waiting events, that a node lists of one shard.
const MaxListed = 100_000

// DeployReport is what would change if a binary were deployed to a cluster.
type DeployReport struct {
	// Changes has the breaking ones first.
	Changes []SchemaChange `json:"changes"`
	// Partial: a shard holds more timers or events than were read.
	Partial bool `json:"partial"`
}

// SchemaChange is one difference between a binary and the cluster.
type SchemaChange struct {
	Breaks bool `json:"breaks"`
	// Subject is a kind, a message, an enum, a sink or a source.
	Subject string `json:"subject"`
	Text    string `json:"text"`
	// Timers and Events count the stored ones whose type is, or can contain, the subject.
	Timers int `json:"timers"`
	Events int `json:"events"`
}

func (c SchemaChange) String() string {
	text := c.Subject + ": " + c.Text + "."
	if c.Timers+c.Events > 0 {
		text += fmt.Sprintf(" Affects %s and %s.", count(c.Timers, "timer"), count(c.Events, "waiting event"))
	}
	return text
}

// storedType is a message type that waits in the cluster, and who is to handle it.
type storedType struct {
	message, kind string
	command       bool
}

type tally struct{ timers, events int }

type deployCheck struct {
	DeployReport
	registry *entity.Registry
	// deployed finds a message as the cluster defines it; nil if it does not.
	deployed func(protoreflect.FullName) (protoreflect.MessageDescriptor, error)
	kinds    []string // of the cluster
	// schemas are those of the cluster's kinds. Version 0.1 does not send them.
	schemas map[string]*nodev1.KindSchema
	stored  map[storedType]tally
}

// CheckDeploy compares the kinds of this binary with a running cluster. It works with only listings
// and server reflection, which every release has.
func CheckDeploy(ctx context.Context, admin nodev1.AdminServiceClient, types *Types, registry *entity.Registry) (*DeployReport, error) {
	status, err := admin.Status(ctx, &nodev1.StatusRequest{Schemas: true})
	if err != nil {
		return nil, err
	}
	c := &deployCheck{DeployReport: DeployReport{Changes: []SchemaChange{}}, registry: registry, kinds: status.GetKinds(), schemas: status.GetSchemas(), stored: map[storedType]tally{}}
	c.deployed = func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
		t, err := types.remote(name)
		if IsUnknownType(err) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		return t.Descriptor(), nil
	}
	if err := EachShard(ctx, admin, func(shard uint32) error { return c.read(ctx, admin, shard) }); err != nil {
		return nil, err
	}
	c.handlers()
	if err := cmp.Or(c.states(), c.messages()); err != nil {
		return nil, err
	}
	slices.SortFunc(c.Changes, compareChanges)
	return &c.DeployReport, nil
}

func compareChanges(a, b SchemaChange) int {
	rank := map[bool]int{false: 1}
	return cmp.Or(rank[a.Breaks]-rank[b.Breaks], strings.Compare(a.Subject, b.Subject), strings.Compare(a.Text, b.Text))
}

// Add puts a further change in its place.
func (r *DeployReport) Add(change SchemaChange) {
	at, _ := slices.BinarySearchFunc(r.Changes, change, compareChanges)
	r.Changes = slices.Insert(r.Changes, at, change)
}

func (c *deployCheck) note(t storedType, timers, events int) {
	c.stored[t] = tally{c.stored[t].timers + timers, c.stored[t].events + events}
}

// read counts a shard's timers and waiting events.
func (c *deployCheck) read(ctx context.Context, admin nodev1.AdminServiceClient, shard uint32) error {
	var timers []*nodev1.TimerInfo
	for _, parked := range []bool{false, true} { // the listing by time lacks parked timers
		some, err := Timers(ctx, admin, &nodev1.ListTimersRequest{Shard: shard, ParkedOnly: parked, Limit: MaxListed})
		if err != nil {
			return err
		}
		c.Partial, timers = c.Partial || len(some) == MaxListed, append(timers, some...)
	}
	rows, err := Outbox(ctx, admin, &nodev1.ListOutboxRequest{Shard: shard, Limit: MaxListed})
	if err != nil {
		return err
	}
	c.Partial = c.Partial || len(rows) == MaxListed
	for _, t := range timers {
		if to := t.GetTimer().GetDestination(); !strings.HasPrefix(t.GetName(), entity.SchedulePrefix) { // a deploy replaces schedules
			c.note(storedType{t.GetTimer().GetMessage().GetType(), cmp.Or(to, t.GetEntity()).GetKind(), to == nil}, 1, 0)
		}
	}
	for _, r := range rows {
		if r.GetRow().GetEvent() != nil { // else it is skipped
			c.note(storedType{message: r.GetRow().GetEvent().GetType(), kind: r.GetRow().GetDestination().GetKind()}, 0, 1)
		}
	}
	return nil
}

// ownEvent reports whether Writ itself handles an event for every kind: it carries a source's command, or a journal's entries.
func ownEvent(name string) bool {
	return name == "writ.source.v1.Command" || strings.HasPrefix(name, "writ.journal.v1.")
}

// handlers finds stored messages that this binary could not handle.
func (c *deployCheck) handlers() {
	for t, n := range c.stored {
		change, def := SchemaChange{Breaks: true, Subject: t.message, Timers: n.timers, Events: n.events}, c.registry.Kind(t.kind)
		switch {
		case def == nil && slices.Contains(c.kinds, t.kind):
			change.Text = fmt.Sprintf("its kind %q is not in this binary", t.kind)
		case def == nil && linkedMessage(protoreflect.FullName(t.message)) == nil:
			change.Text = fmt.Sprintf("it is on its way to %q, and this binary lacks the message", t.kind)
		case def != nil && t.command && def.Command(t.message) == nil:
			change.Text = fmt.Sprintf("kind %q does not handle this command", t.kind)
		case def != nil && !t.command && def.Event(t.message) == nil && !ownEvent(t.message):
			change.Text = fmt.Sprintf("kind %q does not handle this event", t.kind)
		default:
			continue
		}
		c.Changes = append(c.Changes, change)
	}
}

// states finds kinds that are gone, or whose stored states cannot be of a type that they accept.
func (c *deployCheck) states() error {
	for _, kind := range c.kinds {
		def := c.registry.Kind(kind)
		if def == nil {
			c.Changes = append(c.Changes, SchemaChange{Subject: "kind " + kind, Text: "it is not in this binary; its entities stay stored, but take no commands or events"})
			continue
		}
		if schema := c.schemas[kind]; schema != nil {
			c.Changes = append(c.Changes, compareKind(schema, def)...)
			continue
		}
		state, known := def.NewState().ProtoReflect().Descriptor().FullName(), false
		for _, name := range append(def.FormerStates(), string(state)) {
			d, err := c.deployed(protoreflect.FullName(name))
			if err != nil {
				return err
			}
			known = known || d != nil
		}
		if !known {
			c.Changes = append(c.Changes, SchemaChange{Breaks: true, Subject: "kind " + kind, Text: fmt.Sprintf("its state %s is new; convert the former one with entity.Upgrade", state)})
		}
	}
	return nil
}

// compareKind lists how a kind's state, handlers and journals differ from those that are deployed.
func compareKind(old *nodev1.KindSchema, def *entity.Definition) []SchemaChange {
	d := &schemaDiff{subject: protoreflect.FullName("kind " + def.Name())}
	state := string(def.NewState().ProtoReflect().Descriptor().FullName())
	readable := append(def.FormerStates(), state)
	if !slices.Contains(readable, old.GetState()) {
		d.add(true, "its state changes from %s to %s; convert the former one with entity.Upgrade", old.GetState(), state)
	}
	for _, former := range old.GetFormerStates() {
		if !slices.Contains(readable, former) {
			d.add(false, "it no longer upgrades %s; entities that are still stored as one cannot be read", former)
		}
	}
	d.compareHandlers("command", old.GetCommands(), def.Command)
	d.compareHandlers("query", old.GetQueries(), def.Query)
	for _, event := range old.GetEvents() {
		if def.Event(event) == nil {
			d.add(false, "it no longer handles event %s; lanes that still bring one are parked", event)
		}
	}
	for name, event := range old.GetJournals() {
		if j := def.Journal(name); j == nil {
			d.add(false, "it no longer keeps journal %q; the entries stay stored, but cannot be read", name)
		} else if next := j.Type.Descriptor().FullName(); string(next) != event {
			d.add(true, "the event of journal %q changes from %s to %s, so stored entries cannot be folded; use a new journal", name, event, next)
		}
	}
	return d.changes
}

func (d *schemaDiff) compareHandlers(what string, replies map[string]string, find func(string) *entity.Handler) {
	for name, reply := range replies {
		switch h := find(name); {
		case h == nil || h.Private():
			d.add(false, "it no longer takes %s %s from clients; those that still send it are refused", what, name)
		case reply != "" && h.Reply != nil && string(h.Reply.Descriptor().FullName()) != reply:
			d.add(false, "the reply to %s changes from %s to %s; clients may expect the former", name, reply, h.Reply.Descriptor().FullName())
		}
	}
}

// messages compares every message that the kinds may store or exchange.
func (c *deployCheck) messages() error {
	affected := map[protoreflect.FullName]tally{}
	all := kindMessages(c.registry)
	for t, n := range c.stored {
		d, err := c.deployed(protoreflect.FullName(t.message))
		if err != nil {
			return err
		}
		inside := messageSet{}
		inside.add(d)
		for name := range inside.withEnums() {
			affected[name] = tally{affected[name].timers + n.timers, affected[name].events + n.events}
			all.add(linkedMessage(name))
		}
	}
	walk, files := &schemaWalk{seen: map[[2]protoreflect.FullName]bool{}}, map[string]protoreflect.FileDescriptor{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name].IsMapEntry() { // compared as part of its field
			continue
		}
		old, err := c.deployed(name)
		if err != nil {
			return err
		}
		if old != nil {
			walk.message(old, all[name])
			files[old.ParentFile().Path()] = old.ParentFile()
		}
	}
	for _, file := range files {
		walk.removed(file.Messages(), walk.compared())
	}
	for _, change := range walk.changes {
		n := affected[protoreflect.FullName(change.Subject)]
		change.Timers, change.Events = n.timers, n.events
		c.Changes = append(c.Changes, change)
	}
	return nil
}

func linkedMessage(name protoreflect.FullName) protoreflect.MessageDescriptor {
	t, err := protoregistry.GlobalTypes.FindMessageByName(name)
	if err != nil {
		return nil
	}
	return t.Descriptor()
}

// kindMessages are all messages in the files that define the kinds' states, commands, events,
// queries, replies, journals and calls to sinks. Kinds do not declare their table entries, but those
// are usually in the same files.
func kindMessages(registry *entity.Registry) messageSet {
	all := messageSet{}
	addFile := func(d protoreflect.MessageDescriptor) { all.addNested(d.ParentFile().Messages()) }
	for def := range registry.All() {
		if def.Internal() {
			continue
		}
		addFile(def.NewState().ProtoReflect().Descriptor())
		for _, j := range def.Journals() {
			addFile(j.Type.Descriptor())
		}
		for _, name := range slices.Concat(def.Commands(), def.Events(), def.Queries(), def.FormerStates(), def.SinkMessages()) {
			addFile(linkedMessage(protoreflect.FullName(name))) // the registry has checked that it is linked
			if h := cmp.Or(def.Command(name), def.Query(name)); h != nil && h.Reply != nil {
				addFile(h.Reply.Descriptor())
			}
		}
	}
	return all
}

type messageSet map[protoreflect.FullName]protoreflect.MessageDescriptor

// add adds a message, which may be nil, and all that it can contain.
func (s messageSet) add(d protoreflect.MessageDescriptor) {
	if d == nil || s[d.FullName()] != nil {
		return
	}
	s[d.FullName()] = d
	for i := range d.Fields().Len() {
		s.add(d.Fields().Get(i).Message())
	}
}

// addNested adds messages with those that are defined inside them.
func (s messageSet) addNested(messages protoreflect.MessageDescriptors) {
	for i := range messages.Len() {
		s.add(messages.Get(i))
		s.addNested(messages.Get(i).Messages())
	}
}

// withEnums are the names of the messages, and of the enums in their fields.
func (s messageSet) withEnums() map[protoreflect.FullName]bool {
	names := map[protoreflect.FullName]bool{}
	for name, d := range s {
		names[name] = true
		for i := range d.Fields().Len() {
			if enum := d.Fields().Get(i).Enum(); enum != nil {
				names[enum.FullName()] = true
			}
		}
	}
	return names
}
