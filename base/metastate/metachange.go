package metastate

import (
	"cmp"
	"errors"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

// This file encodes and applies the meta group's Raft commands, which change the meta state. A command is a
// compare-and-set on the state's version. It holds a patch with the differences, which works on any field, by
// reflection. A command of a format below 4 holds the whole next state.
//
// A patch of the encoded bytes would need the same encoding in all versions, which protobuf does not promise. A node
// that does not know a patched field stops, so each new field of the meta state must wait for its format.

// ErrOutdated is the result of a command that was computed from a different version of the state than the
// current one.
var ErrOutdated = errors.New("the meta state was changed concurrently")

// Draft returns a copy of a state that the caller may change. It shares the history of schemas, which can be large, so
// that must be replaced instead of changed.
func Draft(state *nodev1.MetaState) *nodev1.MetaState {
	rest := &nodev1.MetaState{}
	_ = patch(rest.ProtoReflect(), state.ProtoReflect(), nil) // an empty patch cannot fail
	rest.SchemaHistory = nil
	draft := proto.CloneOf(rest)
	draft.SchemaHistory = state.GetSchemaHistory()
	return draft
}

// EncodeChange returns the command that turns the state base into the state next, and sets next.Version to
// base.Version + 1. If the two states are equal, it returns nil and changes nothing.
func EncodeChange(base, next *nodev1.MetaState) (_ []byte, err error) {
	if equalMessages(base.ProtoReflect(), next.ProtoReflect()) {
		return nil, nil
	}
	next.Version = base.GetVersion() + 1
	// A command that raises the active format is encoded in the previous format. A node whose binary is too
	// old for the new format can then still read the command, and report that as its reason for stopping.
	command := &nodev1.MetaCommand{BaseVersion: base.GetVersion(), Format: max(base.GetActiveFormat(), format.Oldest)}
	if command.Patch, err = diff(base.ProtoReflect(), next.ProtoReflect()); err != nil {
		return nil, err
	}
	if command.Patch == nil {
		command.Next = next
	}
	return proto.Marshal(command)
}

// ApplyChange applies an encoded command to a state, and returns the new state. The two states share all unchanged
// parts. If there is an error, Apply returns the old state.
func ApplyChange(state *nodev1.MetaState, encoded []byte) (*nodev1.MetaState, error) {
	command := &nodev1.MetaCommand{}
	err := proto.Unmarshal(encoded, command)
	// Check the format first, because errors in parsing a newer command would be misleading.
	switch err = cmp.Or(format.Check("the command", command.GetFormat()), err); {
	case err != nil:
		return state, err
	case command.GetBaseVersion() != state.GetVersion():
		return state, ErrOutdated
	case command.GetPatch() == nil:
		return cmp.Or(command.GetNext(), &nodev1.MetaState{}), nil
	}
	next := &nodev1.MetaState{}
	if err := patch(next.ProtoReflect(), state.ProtoReflect(), command.GetPatch()); err != nil {
		return state, err
	}
	return next, nil
}
