package schema

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// The released binary has two example kinds. An app may reuse their names for unrelated kinds, so unlike
// other kinds, they pass neither their data nor their history to the next owner of the name.

// exampleState returns the state message of the example kind with a name, or "" if there is none.
func exampleState(kind string) string {
	switch kind {
	case "account":
		return "writ.account.v1.Balance"
	case "statement":
		return "writ.account.v1.Statement"
	}
	return ""
}

// IsExampleName reports whether an example kind has the name.
func IsExampleName(kind string) bool { return exampleState(kind) != "" }

// IsExample reports whether a kind is one of the examples.
func IsExample(def *model.Definition) bool {
	return IsExampleName(def.Name()) && string(proto.MessageName(def.NewState())) == exampleState(def.Name())
}

// DescribesExample is like [IsExample], for the history of a kind, which may be nil.
func DescribesExample(name string, kind *nodev1.KindHistory) bool {
	return IsExampleName(name) && kind.GetSchema().GetState() == exampleState(name)
}

// HadExample reports whether a compiled example was the last kind with a name.
func (h *History) HadExample(name string) bool {
	kind, owner := h.Kind(name)
	return owner == Compiled && DescribesExample(name, kind)
}

// AppInPlaceOf returns the app that has taken the name of an example kind, or "". A removed app keeps the name,
// because its entities stay stored.
func (h *History) AppInPlaceOf(example string) string {
	kind, owner := h.Kind(example)
	if DescribesExample(example, kind) {
		return ""
	}
	return owner
}

// yieldExamples returns the history without the examples whose names an app's kinds take.
func (h *History) yieldExamples(program string, kinds map[string]*nodev1.KindHistory) *History {
	for name, kind := range kinds {
		if program != Compiled && h.HadExample(name) && !DescribesExample(name, kind) {
			stored := proto.CloneOf(h.Stored())
			delete(stored.GetPrograms()[Compiled].GetKinds(), name)
			h = Load(stored)
		}
	}
	return h
}

// ExampleKeepsName says why an app cannot take the name of an example kind, or returns "". The flag "served"
// says that a node may still have the example.
func ExampleKeepsName(served bool, stored *nodev1.KindStorage) string {
	switch {
	case sum(stored.GetStates()) > 0:
		return "the example kind of this name has entities, which cannot pass to an app; rename your kind, or start a new cluster with --no-examples"
	case served:
		return "an example kind of this name is compiled into the nodes; rename your kind or, if the example has no entities, restart every node with --no-examples"
	}
	return ""
}

// ExampleDisplaced says why a node with an example kind cannot serve beside the app that has its name.
func ExampleDisplaced(app string) string {
	return fmt.Sprintf("the app %s owns this name, but the binary has an example kind of that name; run it with --no-examples (WRIT_NO_EXAMPLES=true)", app)
}
