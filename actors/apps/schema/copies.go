package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
)

// effect says what a mismatch does to a message that is written with one copy of its type, and read with another.
type effect int

const (
	harmless      effect = iota // only its JSON form or its validation differs
	reservedField               // the reader has removed a field, and drops it
	unknownField                // the reader lacks a field
	unknownValue                // the reader lacks a value of an enum
	absent                      // the writer lacks a field that the reader requires
	misread                     // the reader gives a number another meaning
)

// mismatch is one difference between two copies of a message.
type mismatch struct {
	effect effect
	// member names a field or a value, as in "field 3 (fee) of shop.v1.Order".
	member string
}

// mismatches compares the writer's copy of a message with the reader's, including the messages in its fields.
func mismatches(written, read protoreflect.MessageDescriptor) []mismatch {
	c := &copyWalk{seen: map[[2]protoreflect.FullName]bool{}}
	c.message(written, read)
	return c.found
}

type copyWalk struct {
	seen  map[[2]protoreflect.FullName]bool
	found []mismatch
}

func (c *copyWalk) add(e effect, prefix string, f protoreflect.FieldDescriptor) {
	c.found = append(c.found, mismatch{e, fmt.Sprintf("%sfield %d (%s) of %s", prefix, f.Number(), f.Name(), f.Parent().FullName())})
}

func (c *copyWalk) message(written, read protoreflect.MessageDescriptor) {
	names := [2]protoreflect.FullName{written.FullName(), read.FullName()}
	if written == read || c.seen[names] {
		return
	}
	c.seen[names] = true
	for i := range written.Fields().Len() {
		w := written.Fields().Get(i)
		switch r := read.Fields().ByNumber(w.Number()); {
		case r != nil:
			c.field(w, r)
		case read.Fields().ByName(w.Name()) != nil:
			c.add(misread, "", w)
		case read.ReservedRanges().Has(w.Number()):
			c.add(reservedField, "", w)
		default:
			c.add(unknownField, "", w)
		}
	}
	for i := range read.Fields().Len() {
		r := read.Fields().Get(i)
		if fieldtype.Of(r).GetRequired() && !fieldtype.IsVariant(r) && written.Fields().ByNumber(r.Number()) == nil {
			c.add(absent, "", r)
		}
	}
}

func (c *copyWalk) field(w, r protoreflect.FieldDescriptor) {
	was, is := fieldtype.Of(w), fieldtype.Of(r)
	switch {
	case w.JSONName() != r.JSONName() && w.Name() != r.Name() && !isRenamed(w, r), encoding(w) != encoding(r), w.IsList() != r.IsList(), was.IsJSON() != is.IsJSON(),
		was.IsText() && is.IsText() && was.GetType() != is.GetType():
		c.add(misread, "", w)
		return
	case w.Name() != r.Name(), w.Kind() != r.Kind(), w.HasPresence() != r.HasPresence(), was.IsEnum() != is.IsEnum(),
		was.GetType() != is.GetType(), was.GetDefault() != is.GetDefault(), was.GetRequired() != is.GetRequired():
		c.add(harmless, "", w)
	}
	if w.Message() != nil && r.Message() != nil {
		c.message(w.Message(), r.Message())
	}
	for _, value := range was.Values() {
		if is.IsEnum() && !slices.Contains(is.Values(), value) {
			c.add(unknownValue, fmt.Sprintf("the value %q in ", value), w)
		}
	}
	for i := 0; w.Enum() != nil && r.Enum() != nil && i < w.Enum().Values().Len(); i++ {
		value := w.Enum().Values().Get(i)
		prefix := fmt.Sprintf("the value %s in ", value.Name())
		switch named := r.Enum().Values().ByName(value.Name()); {
		case named == nil && r.Enum().Values().ByNumber(value.Number()) == nil:
			c.add(unknownValue, prefix, w)
		case named == nil && isRenamed(value, r.Enum().Values().ByNumber(value.Number())):
			c.add(harmless, prefix, w)
		case named == nil || named.Number() != value.Number():
			c.add(misread, prefix, w)
		}
	}
}

// Difference names a field or a value in which two copies of a message differ, or returns "".
func Difference(a, b protoreflect.MessageDescriptor) string {
	all := append(mismatches(a, b), mismatches(b, a)...)
	if len(all) == 0 {
		return ""
	}
	return slices.MaxFunc(all, func(x, y mismatch) int { return int(x.effect - y.effect) }).member
}

// ProgramName names an app or the compiled kinds in a sentence.
func ProgramName(program string) string {
	if program == Compiled {
		return "the nodes' binary"
	}
	return "app " + program
}

// DifferingCopies returns a warning for each message that the programs in a registry define differently.
func DifferingCopies(registry *model.Registry) (changes []Change) {
	_, compiled := describeKinds(registry, Compiled)
	copies := map[protoreflect.FullName]map[string]protoreflect.MessageDescriptor{} // by message and program
	for def := range registry.All() {
		for name, t := range def.Messages {
			if copies[name] == nil {
				copies[name] = map[string]protoreflect.MessageDescriptor{}
			}
			copies[name][def.App] = t.Descriptor()
			if compiled[name] != nil {
				copies[name][Compiled] = compiled[name]
			}
		}
	}
	for name, byProgram := range copies {
		shared := messageIn(registry, name)
		var owner string
		var others []string
		for _, program := range slices.Sorted(maps.Keys(byProgram)) {
			if byProgram[program] == shared {
				owner = program
			} else if member := Difference(byProgram[program], shared); member != "" {
				others = append(others, fmt.Sprintf("that of %s in %s", ProgramName(program), member))
			}
		}
		if len(others) > 0 {
			changes = append(changes, Change{Subject: string(name), Text: fmt.Sprintf(
				"the copy of %s differs from %s; each app uses its own, but gRPC reflection uses the first for all",
				ProgramName(owner), strings.Join(others, ", and from "))})
		}
	}
	return changes
}
