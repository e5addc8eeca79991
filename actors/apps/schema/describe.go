package schema

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// DescribeAll describes the kinds of a registry, by name. It leaves out Writ's internal kinds.
func DescribeAll(registry *model.Registry) map[string]*nodev1.KindSchema {
	all := map[string]*nodev1.KindSchema{}
	for _, kind := range registry.Kinds() {
		if def := registry.Kind(kind); def != nil { // a deploy may have just removed it
			all[kind] = Describe(def)
		}
	}
	return all
}

// Describe describes one kind.
func Describe(def *model.Definition) *nodev1.KindSchema {
	s := &nodev1.KindSchema{
		State: string(proto.MessageName(def.NewState())), FormerStates: def.FormerStates(), Events: def.Events(),
		Commands: replies(def.Commands(), def.Command), Queries: replies(def.Queries(), def.Query),
		Journals: map[string]string{}, Options: options(def),
	}
	for _, j := range def.Journals() {
		s.Journals[j.Name] = string(j.Type.Descriptor().FullName())
	}
	return s
}

func options(def *model.Definition) *nodev1.KindOptions {
	o := &nodev1.KindOptions{
		Window: int64(def.Window()), IdleExpiry: int64(def.IdleExpiry()), PurgesDeleted: def.PurgesDeleted(),
		Retentions: map[string]*nodev1.KindOptions_Retention{}, KeyNames: map[string]string{}, Tables: map[string]string{},
		Sagas: map[string]*appv1.Saga{}, Requests: def.Requests,
	}
	for _, j := range def.Journals() {
		o.Retentions[j.Name] = &nodev1.KindOptions_Retention{MaxAge: int64(j.MaxAge), MaxEntries: j.MaxEntries}
	}
	if newest := journal.Newest(def); newest != nil {
		o.Revision, o.Folds = newest.Revision, slices.Sorted(slices.Values(journal.Journals(newest)))
	}
	for _, name := range def.Commands() {
		o.KeyNames[name] = ""
		if h := def.Command(name); !h.AtLeastOnce {
			o.KeyNames[name] = h.KeyName
		}
		if saga := def.Command(name).Saga; saga != nil {
			o.Sagas[o.GetKeyNames()[name]] = saga
		}
	}
	for name, t := range def.Tables {
		o.Tables[name] = string(t.Descriptor().FullName())
		for former := range def.TableUpgrades[name] {
			o.TableUpgrades = append(o.TableUpgrades, name+"/"+former)
		}
	}
	slices.Sort(o.GetTableUpgrades())
	return o
}

// replies returns the message name of each handler's reply, by handler name. The value is "" for a handler
// that chooses its reply's type at run time. Private handlers are left out.
func replies(names []string, find func(string) *model.Handler) map[string]string {
	byName := map[string]string{}
	for _, name := range names {
		switch h := find(name); {
		case h.Private():
		case h.Reply == nil:
			byName[name] = ""
		default:
			byName[name] = string(h.Reply.Descriptor().FullName())
		}
	}
	return byName
}
