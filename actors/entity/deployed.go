package entity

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

	"writ/base/commandjson"
	"writ/base/entityext"
	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

type handlerFunc = func(c *Context, state, message proto.Message) (proto.Message, error)

// portable implements entityext.Portable. It converts between a Definition and the kind's entry in a
// manifest. A manifest describes the kinds of a deployed app, whose handlers run in worker processes outside
// the node.
type portable struct{ *Definition }

// Define implements entityext.Portable.
func (p portable) Define(from entityext.Deployed[handlerFunc]) {
	d, kind, k := p.Definition, from.Kind, &Kind[proto.Message]{p.Definition}
	d.state, d.window, d.schema, d.purgesDeleted = from.State, kind.GetWindow().AsDuration(), max(1, kind.GetSchema()), kind.GetPurgeDeleted()
	if kind.GetExpireIdle() != nil {
		ExpireIdle(kind.GetExpireIdle().AsDuration())(d)
	}
	for _, command := range kind.GetCommands() {
		p.defineCommand(from, command)
	}
	for _, event := range kind.GetEvents() {
		d.add("event", d.events, &Handler{Type: from.Message(event), call: from.Handler(entityext.Event)}, false, nil)
	}
	for _, query := range kind.GetQueries() {
		h := &Handler{Type: from.Message(query.GetMessage()), call: from.Handler(entityext.Query)}
		d.add("query", d.queries, h, false, nil)
		h.Reply = from.Message(query.GetReply())
	}
	part := entityext.Of(d)
	part.Tables = map[string]protoreflect.MessageType{}
	for name, message := range kind.GetTables() {
		part.Tables[name] = from.Message(message)
		if !validKindName(name) {
			d.wrong("the name of table %q must be 1 to 64 letters, digits, '-', '_' or '.'", name)
		}
	}
	for _, index := range kind.GetIndexes() {
		IndexField(k, index.GetName(), index.GetField())
	}
	for _, j := range kind.GetJournals() {
		var options []JournalOption
		if j.GetRetainFor() != nil {
			options = append(options, RetainFor(j.GetRetainFor().AsDuration()))
		}
		if j.GetRetainLast() > 0 {
			options = append(options, RetainLast(int(j.GetRetainLast())))
		}
		d.keep(&KeptJournal{Name: j.GetName(), Type: from.Message(j.GetMessage())}, options)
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
			d.wrong("the data of schedule %q is not a %s: %v", s.GetName(), s.GetCommand(), err)
		}
		Singleton(k, s.GetId(), s.GetName(), t, s.GetTenants()...)
	}
	for _, r := range kind.GetRequests() {
		d.addRequest(r, answerBy(from.Handler(entityext.Answer)))
	}
	for _, s := range kind.GetSinks() {
		var answer answerFunc
		if s.GetAnswered() {
			answer = answerBy(from.Handler(entityext.Answer))
		}
		d.attach(sinkDeclaration{
			declaration{s.GetName(), s.GetSettings()},
			protoreflect.FullName(s.GetRequest()), protoreflect.FullName(s.GetReply()),
			commandjson.Discard{UnknownEnums: s.GetAcceptUnknownEnums()},
		}, answer)
	}
}

func answerBy(call handlerFunc) answerFunc {
	return func(c *Context, state proto.Message, raw *sinkv1.Answer) error {
		_, err := call(c, state, raw)
		return err
	}
}

func (p portable) defineCommand(from entityext.Deployed[handlerFunc], command *appv1.Command) {
	name := command.GetMessage()
	call := from.Handler(entityext.Command)
	h := &Handler{
		Type: from.Message(name), AtLeastOnce: command.GetAtLeastOnce(), private: command.GetPrivate(), sources: slices.Clone(command.GetSources()),
		call: func(c *Context, state, m proto.Message) (proto.Message, error) {
			reply, err := call(c, state, m)
			if d := c.deferral(); d != nil && err == nil {
				d.Command, d.Reply = m, reply
			}
			return reply, err
		},
	}
	entityext.Of(h).KeyName = name
	for _, former := range command.GetFormerNames() {
		FormerName(former)(h)
	}
	for _, r := range command.GetRoutes() {
		NewSource(r.GetSource(), r.GetSettings()).Route(r.GetType(), r.GetRoute())(h)
	}
	entityext.Of(h).RequestedBy = command.GetRequestedBy()
	if saga := command.GetSaga(); saga != nil {
		entityext.Of(h).Saga, entityext.Of(h).Steps = saga, &Handler{Type: h.Type, call: from.Handler(entityext.SagaStep)}
	}
	if command.GetOnDeadline() {
		entityext.Of(h).Deadline = &Handler{Type: h.Type, call: from.Handler(entityext.Deadline)}
	}
	p.add("command", p.commands, h, false, nil)
	p.addFormerNames(h)
	h.Reply = from.Message(command.GetReply())
}

// Describe implements entityext.Portable.
func (p portable) Describe() (*appv1.Kind, error) {
	d := p.Definition
	var errs []error
	if len(d.upgrades) > 0 {
		errs = append(errs, errors.New("workers lack entity.Upgrade, which runs on every replica: keep the state message, or compile the kind into the nodes"))
	}
	if len(d.projections) > 0 {
		errs = append(errs, errors.New("workers lack read models, which run inside another kind's commit: compile the kind into the nodes"))
	}
	kind := &appv1.Kind{
		Name: d.name, State: nameOf(d.state), Events: d.Events(), Tables: map[string]string{}, Schema: d.schema,
		Window: optionalDuration(d.window), PurgeDeleted: d.purgesDeleted, ExpireIdle: optionalDuration(d.idleExpiry),
		Requests: slices.Clone(entityext.Of(d).Requests),
	}
	for _, name := range d.Commands() {
		h := d.Command(name)
		if h.Reply == nil {
			errs = append(errs, fmt.Errorf("command %s chooses the type of its reply at run time: give it one type", name))
		}
		command := &appv1.Command{
			Message: name, Reply: nameOf(h.Reply), AtLeastOnce: h.AtLeastOnce, Private: h.private, Sources: h.sources,
			FormerNames: entityext.Of(h).FormerNames, OnDeadline: entityext.Of(h).Deadline != nil,
			RequestedBy: entityext.Of(h).RequestedBy, Saga: proto.CloneOf(entityext.Of(h).Saga),
		}
		for _, r := range h.routes {
			command.Routes = append(command.Routes, &appv1.Route{Source: r.source.name, Settings: r.source.settings, Type: r.recordType, Route: r.text})
		}
		kind.Commands = append(kind.Commands, command)
	}
	for _, name := range d.Queries() {
		kind.Queries = append(kind.Queries, &appv1.Query{Message: name, Reply: nameOf(d.Query(name).Reply)})
	}
	for name, t := range entityext.Of(d).Tables {
		kind.Tables[name] = nameOf(t)
	}
	for _, i := range d.indexes {
		if i.field == "" {
			errs = append(errs, fmt.Errorf("index %q is a function, which nodes cannot call in a worker: use entity.IndexField", i.name))
		}
		kind.Indexes = append(kind.Indexes, &appv1.Index{Name: i.name, Field: i.field})
	}
	for _, j := range d.journals {
		kind.Journals = append(kind.Journals, &appv1.Journal{Name: j.Name, Message: nameOf(j.Type), RetainFor: optionalDuration(j.MaxAge), RetainLast: uint32(min(j.MaxEntries, 1<<32-1))})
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
		kind.Sinks = append(kind.Sinks, &appv1.Sink{
			Name: s.name, Settings: s.settings, Request: string(s.request), Reply: string(s.reply), Answered: d.calls[sinkCall{s.name, s.request}] != nil,
			AcceptUnknownEnums: s.discard.UnknownEnums,
		})
	}
	return kind, errors.Join(errs...)
}

func nameOf(t protoreflect.MessageType) string {
	if t == nil {
		return ""
	}
	return string(t.Descriptor().FullName())
}

func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}
