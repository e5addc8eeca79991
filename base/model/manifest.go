package model

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Deployed describes a kind whose handlers run in workers.
type Deployed struct {
	Kind  *appv1.Kind
	State protoreflect.MessageType
	// Message returns the app's message type with the given name. It must know every message that the field
	// Kind refers to.
	Message func(name string) protoreflect.MessageType
	// Handler returns the function that handles all of the kind's messages of the given [Role].
	Handler func(Role) Func
}

// Role says what a handler handles: a command, an event, a query, an answer, the deadline of a deferred
// reply, or the steps of a saga.
type Role int

// These are the roles of handlers.
const (
	RoleCommand Role = iota
	RoleEvent
	RoleQuery
	RoleAnswer
	RoleDeadline
	RoleSagaStep
)

// Define fills a new definition from the kind's entry in the manifest of an app.
func (d *Definition) Define(from Deployed) {
	kind := from.Kind
	d.state = from.State
	d.Options = Options{Window: kind.GetWindow().AsDuration(), Schema: max(1, kind.GetSchema()), PurgesDeleted: kind.GetPurgeDeleted()}
	if kind.GetExpireIdle() != nil {
		d.ExpireIdle(kind.GetExpireIdle().AsDuration())
	}
	for _, command := range kind.GetCommands() {
		d.defineCommand(from, command)
	}
	for _, event := range kind.GetEvents() {
		d.AddEvent(&Handler{Type: from.Message(event), Func: from.Handler(RoleEvent)}, false)
	}
	for _, query := range kind.GetQueries() {
		h := &Handler{Type: from.Message(query.GetMessage()), Func: from.Handler(RoleQuery)}
		d.AddQuery(h, false, nil)
		h.Reply = from.Message(query.GetReply())
	}
	for name, message := range kind.GetTables() {
		d.Tables[name] = from.Message(message)
		if !ValidName(name) {
			d.Wrong("the name of table %q must be 1 to 64 letters, digits, '-', '_' or '.'", name)
		}
	}
	for _, index := range kind.GetIndexes() {
		d.AddFieldIndex(index.GetName(), index.GetField())
	}
	for _, j := range kind.GetJournals() {
		var options []JournalOption
		if j.GetRetainFor() != nil {
			options = append(options, RetainFor(j.GetRetainFor().AsDuration()))
		}
		if j.GetRetainLast() > 0 {
			options = append(options, RetainLast(int(j.GetRetainLast())))
		}
		d.AddJournal(&KeptJournal{Name: j.GetName(), Type: from.Message(j.GetMessage())}, options)
	}
	for _, s := range kind.GetSchedules() {
		t := Timer{
			Command: from.Message(s.GetCommand()).New().Interface(), Cron: s.GetCron(), Zone: s.GetZone(),
			Every: s.GetEvery().AsDuration(), After: s.GetAfter().AsDuration(), CatchUp: cmp.Or(CatchUp(s.GetCatchUp()), CatchUpOnce),
		}
		if s.GetAt() != nil {
			t.At = s.GetAt().AsTime()
		}
		if err := proto.Unmarshal(s.GetData(), t.Command); err != nil {
			d.Wrong("the data of schedule %q is not a %s: %v", s.GetName(), s.GetCommand(), err)
		}
		d.AddSchedule(s.GetId(), s.GetName(), t, s.GetTenants())
	}
	for _, r := range kind.GetRequests() {
		d.AddRequest(r, answerBy(from.Handler(RoleAnswer)))
	}
	for _, s := range kind.GetSinks() {
		var answer AnswerFunc
		if s.GetAnswered() {
			answer = answerBy(from.Handler(RoleAnswer))
		}
		d.AddSink(s, answer)
	}
}

func answerBy(call Func) AnswerFunc {
	return func(r *Run, state proto.Message, raw *sinkv1.Answer) error {
		_, err := call(r, state, raw)
		return err
	}
}

func (d *Definition) defineCommand(from Deployed, command *appv1.Command) {
	h := &Handler{
		Type: from.Message(command.GetMessage()), Func: from.Handler(RoleCommand), AtLeastOnce: command.GetAtLeastOnce(),
		FormerNames: command.GetFormerNames(), RequestedBy: command.GetRequestedBy(),
		private: command.GetPrivate(), sources: slices.Clone(command.GetSources()),
	}
	for _, route := range command.GetRoutes() {
		h.AddRoute(route)
	}
	if saga := command.GetSaga(); saga != nil {
		h.Saga, h.Steps = saga, &Handler{Type: h.Type, Func: from.Handler(RoleSagaStep)}
	}
	if command.GetOnDeadline() {
		h.Deadline = &Handler{Type: h.Type, Func: from.Handler(RoleDeadline)}
	}
	d.AddCommand(h, false, nil)
	h.Reply = from.Message(command.GetReply())
}

// Describe returns the kind's entry in a manifest. If the kind uses features that workers do not support, it returns
// an error that lists them.
func (d *Definition) Describe() (*appv1.Kind, error) {
	var errs []error
	if len(d.upgrades) > 0 {
		errs = append(errs, errors.New("workers lack entity.Upgrade, which runs on every replica: keep the state message, or compile the kind into the nodes"))
	}
	if len(d.projections) > 0 {
		errs = append(errs, errors.New("workers lack read models, which run inside another kind's commit: compile the kind into the nodes"))
	}
	kind := &appv1.Kind{
		Name: d.name, State: NameOf(d.state), Events: d.Events(), Tables: map[string]string{}, Schema: d.Options.Schema,
		Window: optionalDuration(d.Options.Window), PurgeDeleted: d.Options.PurgesDeleted, ExpireIdle: optionalDuration(d.Options.IdleExpiry),
		Requests: slices.Clone(d.Requests),
	}
	for _, name := range d.Commands() {
		h := d.Command(name)
		if h.Reply == nil {
			errs = append(errs, fmt.Errorf("command %s chooses the type of its reply at run time: give it one type", name))
		}
		command := &appv1.Command{
			Message: name, Reply: NameOf(h.Reply), AtLeastOnce: h.AtLeastOnce, Private: h.private, Sources: h.sources,
			FormerNames: h.FormerNames, OnDeadline: h.Deadline != nil,
			RequestedBy: h.RequestedBy, Saga: proto.CloneOf(h.Saga),
		}
		for _, r := range h.routes {
			command.Routes = append(command.Routes, proto.CloneOf(r))
		}
		kind.Commands = append(kind.Commands, command)
	}
	for _, name := range d.Queries() {
		kind.Queries = append(kind.Queries, &appv1.Query{Message: name, Reply: NameOf(d.Query(name).Reply)})
	}
	for name, t := range d.Tables {
		kind.Tables[name] = NameOf(t)
	}
	for _, i := range d.indexes {
		if i.field == "" {
			errs = append(errs, fmt.Errorf("index %q is a function, which nodes cannot call in a worker: use entity.IndexField", i.Name))
		}
		kind.Indexes = append(kind.Indexes, &appv1.Index{Name: i.Name, Field: i.field})
	}
	for _, j := range d.journals {
		kind.Journals = append(kind.Journals, &appv1.Journal{Name: j.Name, Message: NameOf(j.Type), RetainFor: optionalDuration(j.MaxAge), RetainLast: uint32(min(j.MaxEntries, 1<<32-1))})
	}
	for _, s := range d.schedules {
		t := s.Timer
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(t.Command)
		errs = append(errs, err)
		schedule := &appv1.Schedule{
			Name: strings.TrimPrefix(s.Name, SchedulePrefix), Id: s.Entity.ID, Tenants: []string{s.Entity.Tenant}, Command: string(proto.MessageName(t.Command)), Data: data,
			Cron: t.Cron, Zone: t.Zone, Every: optionalDuration(t.Every), After: optionalDuration(t.After),
		}
		if t.CatchUp != CatchUpOnce { // a manifest has 0 for that
			schedule.CatchUp = appv1.Schedule_CatchUp(t.CatchUp)
		}
		if !t.At.IsZero() {
			schedule.At = timestamppb.New(t.At)
		}
		kind.Schedules = append(kind.Schedules, schedule)
	}
	for _, s := range d.sinks {
		kind.Sinks = append(kind.Sinks, proto.CloneOf(s))
	}
	return kind, errors.Join(errs...)
}

func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}
