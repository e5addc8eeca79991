package server

import (
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
)

// kindSchemas describes the kinds, for "writ check".
func kindSchemas(registry *entity.Registry) map[string]*nodev1.KindSchema {
	all := map[string]*nodev1.KindSchema{}
	for _, kind := range registry.Kinds() {
		def := registry.Kind(kind)
		s := &nodev1.KindSchema{
			State: string(proto.MessageName(def.NewState())), FormerStates: def.FormerStates(), Events: def.Events(),
			Commands: replies(def.Commands(), def.Command), Queries: replies(def.Queries(), def.Query), Journals: map[string]string{},
		}
		for _, j := range def.Journals() {
			s.Journals[j.Name] = string(j.Type.Descriptor().FullName())
		}
		all[kind] = s
	}
	return all
}

func replies(names []string, find func(string) *entity.Handler) map[string]string {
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
