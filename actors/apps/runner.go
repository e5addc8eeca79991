package apps

import (
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/apps/manifest"
	"writ/actors/apps/remote"
	"writ/base/commandjson"
	"writ/base/model"
)

// Runner runs the handlers of apps in the workers of a pool. It implements manifest.Runner.
type Runner struct{ Pool *remote.Pool }

// StateType implements manifest.Runner.
func (Runner) StateType(dynamic protoreflect.MessageType) protoreflect.MessageType {
	return remote.BytesType(dynamic.Descriptor())
}

// Handlers implements manifest.Runner.
func (r Runner) Handlers(app *manifest.App, kind string) func(model.Role) model.Func {
	k := RemoteKind(app, kind)
	roles := map[model.Role]remote.Role{
		model.RoleCommand: remote.Command, model.RoleEvent: remote.Event, model.RoleQuery: remote.Query,
		model.RoleAnswer: remote.Answer, model.RoleDeadline: remote.Deadline, model.RoleSagaStep: remote.Saga,
	}
	return func(role model.Role) model.Func { return r.Pool.Handler(k, roles[role]) }
}

// RemoteKind returns what the app's manifest allows the workers of the named kind to do, such as which
// replies they may give and where they may emit events.
func RemoteKind(app *manifest.App, name string) *remote.Kind {
	kind := app.Kind(name)
	k := &remote.Kind{
		App: app.Name, Manifest: app.Hash, Name: name, Types: appTypes{app}, Emits: slices.Clone(app.Manifest.GetEmitsTo()),
		Requests: kind.GetRequests(), Sagas: map[protoreflect.FullName]bool{},
		Replies: map[protoreflect.FullName]protoreflect.MessageDescriptor{},
		Tables:  map[string]protoreflect.FullName{}, Journals: map[string]protoreflect.FullName{},
	}
	for _, own := range app.Manifest.GetKinds() {
		k.Emits = append(k.Emits, own.GetName())
	}
	for _, c := range kind.GetCommands() {
		k.Replies[protoreflect.FullName(c.GetMessage())] = app.Message(c.GetReply()).Descriptor()
		if c.GetSaga() != nil {
			k.Sagas[protoreflect.FullName(c.GetMessage())] = true
		}
	}
	for _, q := range kind.GetQueries() {
		k.Replies[protoreflect.FullName(q.GetMessage())] = app.Message(q.GetReply()).Descriptor()
	}
	for table, message := range kind.GetTables() {
		k.Tables[table] = protoreflect.FullName(message)
	}
	for _, j := range kind.GetJournals() {
		k.Journals[j.GetName()] = protoreflect.FullName(j.GetMessage())
	}
	for _, s := range kind.GetSinks() {
		k.Sinks = append(k.Sinks, remote.Sink{
			Name: s.GetName(), Request: app.Message(s.GetRequest()), Reply: app.Message(s.GetReply()), Answered: s.GetAnswered(),
			Discard: commandjson.Discard{UnknownEnums: s.GetAcceptUnknownEnums()},
		})
	}
	return k
}

// appTypes resolves protobuf message types by name, but only those that an app's workers may send.
type appTypes struct{ app *manifest.App }

func (t appTypes) FindMessageByName(name protoreflect.FullName) (protoreflect.MessageType, error) {
	if found := t.app.Message(string(name)); found != nil {
		return found, nil
	}
	return nil, protoregistry.NotFound
}
