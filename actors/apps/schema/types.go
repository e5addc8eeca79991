package schema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
	schemav1 "writ/proto/writ/schema/v1"
)

// compareDeclared reports the changes of a field's logical type, members, default and requirement.
func (d *diff) compareDeclared(was, is protoreflect.FieldDescriptor) {
	from, to, first := fieldtype.Of(was), fieldtype.Of(is), len(d.changes)
	switch {
	case encoding(was) != encoding(is): // compareType has reported it
		return
	case from.IsJSON() != to.IsJSON():
		d.field(true, was, "changes from %s to %s", cmp.Or(from.Noun(), fieldType(was)), cmp.Or(to.Noun(), fieldType(is))).
			which("reads stored values and retries differently").advise(convert)
		return
	case from.Noun() == to.Noun():
		d.compareMembers(was, is)
		d.compareDefault(was, is)
	case from.Noun() == "":
		change := d.field(false, was, "becomes %s", to.Noun()).so("other values are refused")
		change.restricts = is
		if to.GetDefault() != "" {
			change.so("other values are refused, and an empty one reads as %q", to.GetDefault())
		}
	case to.Noun() == "":
		change := d.field(false, was, "is no longer %s", from.Noun()).so("its values are not checked")
		if from.IsText() {
			change.so("handlers get its values as they are stored, without its default or former names")
		}
	default:
		d.field(true, was, "changes from %s to %s", from.Noun(), to.Noun()).which("cannot read stored values").advise(convert)
	}
	if was.IsList() == is.IsList() && fieldType(was) == fieldType(is) {
		d.comparePresence(was, is)
	}
	if to.GetRequired() && !from.GetRequired() {
		d.field(false, was, "becomes required").so("commands and queries without it are refused")
	}
	if to.GetGiven() && !from.GetGiven() && !from.GetRequired() {
		d.field(false, was, "has no default").so("commands and queries in JSON must give it").mustBeGiven = is
	}
	for i := first; i < len(d.changes); i++ {
		d.changes[i].ofLibrary = (from.Field == nil) != (to.Field == nil) && was.HasPresence() == is.HasPresence()
	}
}

func (d *diff) comparePresence(was, is protoreflect.FieldDescriptor) {
	switch before, after := fieldtype.TellsUnset(was), fieldtype.TellsUnset(is); {
	case !before && after:
		d.field(false, was, "now tells zero from unset").advise("a stored zero reads as unset")
	case before && !after:
		d.field(false, was, "no longer tells zero from unset")
	}
}

func (d *diff) compareDefault(was, is protoreflect.FieldDescriptor) {
	from, to := fieldtype.Of(was), fieldtype.Of(is)
	old := from.GetDefault()
	if m := to.Member(old); m != nil {
		old = m.GetValue()
	} else if slices.Contains(from.Member(old).GetFormerNames(), to.GetDefault()) { // a rename is rolled back
		return
	}
	if old == to.GetDefault() {
		return
	}
	change := d.field(false, was, "changes its default from %q to %q", from.GetDefault(), to.GetDefault())
	if was.Cardinality() == protoreflect.Repeated || fieldtype.TellsUnset(was) {
		change.which("matters only where an empty string is stored")
		return
	}
	// A first default replaces no value.
	change.Breaks = from.GetDefault() != "" || from.Member("") != nil
	change.so("messages without it change their value").advise("keep the default, which in Python and TypeScript is the first member unless the field declares another")
}

// compareMembers reports how the members of a string enum differ.
func (d *diff) compareMembers(was, is protoreflect.FieldDescriptor) {
	from, to := fieldtype.Of(was), fieldtype.Of(is)
	var added []string
	for _, m := range to.GetMembers() {
		if from.Member(m.GetValue()) == nil && !slices.ContainsFunc(m.GetFormerNames(), func(name string) bool { return from.Member(name) != nil }) {
			added = append(added, m.GetValue())
		}
	}
	for _, old := range from.GetMembers() {
		value, next, namesake := old.GetValue(), to.Member(old.GetValue()), withIdentifier(to, old.GetIdentifier())
		switch {
		case namesake != nil && namesake != next && from.Member(namesake.GetValue()) != old:
			d.field(true, was, "changes its member %s from %q to %q", old.GetIdentifier(), value, namesake.GetValue()).
				so("stored values lose their meaning").advise("keep the value, or declare %q as its former name", value)
		case next == nil && len(added) > 0:
			d.field(true, was, "loses the member %q and gains %q", value, added[0]).so("if it was renamed, handlers no longer recognize its stored values").
				advise("declare %q as a former name, or if the two are unrelated, remove it in a later deploy", value)
		case next == nil:
			d.field(false, was, "loses the member %q", value).so("commands with it are refused, and handlers do not recognize it").restricts = is
		case next.GetValue() != value:
			d.field(false, was, "renames the member %q to %q", value, next.GetValue()).so("clients and sink receivers get the new name").
				advise("after a rollback, the deployed version recognizes it only if it has it as a former name")
		case namesake == nil && old.GetIdentifier() != "" && next.GetIdentifier() != "":
			d.field(false, was, "renames the member %s to %s", old.GetIdentifier(), next.GetIdentifier()).which("gets its stored values")
		}
		for _, former := range old.GetFormerNames() {
			switch now := to.Member(former); {
			case now == nil:
				d.field(false, was, "loses the former name %q", former).so("it no longer reads as %q", value).restricts = is
			case now != next && next != nil:
				d.field(true, was, "gives the former name %q of %q to the member %q", former, value, now.GetValue()).
					so("stored values change their meaning").advise("use a value that was never used")
			}
		}
	}
	for _, value := range added {
		d.field(false, was, "has the new member %q", value).advise("during the deploy and after a rollback, the deployed handlers may get it as a bare string")
	}
}

func withIdentifier(t fieldtype.Type, identifier string) *schemav1.Member {
	for _, m := range t.GetMembers() {
		if identifier != "" && m.GetIdentifier() == identifier {
			return m
		}
	}
	return nil
}

// judgeValues decides the changes that restrict a field's values, by looking for stored values that do not fit. It
// drops the changes that only come from another version of the worker library, for which there is one warning.
func (c *check) judgeValues(changes []Change) ([]Change, error) {
	for i := range changes {
		change := &changes[i]
		if change.restricts == nil {
			continue
		}
		found, err := c.badValues()
		if err != nil {
			return nil, err
		}
		name := string(change.restricts.FullName())
		at := slices.IndexFunc(found.GetExamples(), func(v *nodev1.BadValue) bool { return v.GetField() == name })
		if at < 0 {
			continue
		}
		enum, example := fieldtype.Of(change.restricts).IsEnum(), found.GetExamples()[at]
		change.Breaks, change.ofLibrary = true, false
		where := textutil.Count(found.GetCounts()[name], "stored message")
		if example.GetId() != "" { // a token without the permission view gets no examples
			where += fmt.Sprintf(", such as the %s of %s/%s in tenant %s", example.GetPlace(), example.GetKind(), example.GetId(), example.GetTenant())
		}
		change.so("handlers cannot read it in %s", where)
		list := "writ entities check --kind " + example.GetKind()
		if c.program != Compiled {
			list += " -- COMMAND"
		}
		change.advise("list the values with %q, and correct them first", list)
		if enum {
			change.advise("%s, or declare them as members or former names", change.advice)
		}
	}
	if !c.OtherLibrary || !slices.ContainsFunc(changes, func(change Change) bool { return change.ofLibrary }) {
		return changes, nil
	}
	c.report.Add(Change{Subject: "app " + c.program, Text: "only one of its two versions has a library that reports the types, members and defaults of fields, " +
		"so they were not compared; do not change them in this deploy"})
	return slices.DeleteFunc(changes, func(change Change) bool { return change.ofLibrary }), nil
}

// judgeGiven keeps the warnings about fields without a default only for messages that arrive as JSON. Those are commands
// and queries, and the replies of sinks, which must give only their enums.
func (c *check) judgeGiven(changes []Change) (kept []Change) {
	inputs, replies := messageSet{}, messageSet{}
	for _, def := range c.own {
		for _, name := range def.Commands() {
			inputs.add(def.Command(name).Type.Descriptor())
		}
		for _, name := range def.Queries() {
			inputs.add(def.Query(name).Type.Descriptor())
		}
		for _, name := range def.SinkReplies {
			replies.add(messageIn(c.registry, name))
		}
	}
	for _, change := range changes {
		switch f := change.mustBeGiven; {
		case f == nil || inputs[f.Parent().FullName()] != nil:
		case replies[f.Parent().FullName()] != nil && fieldtype.IsEnum(f):
			change.so("a sink's reply must give it")
		default:
			continue
		}
		kept = append(kept, change)
	}
	return kept
}

// badValues returns the stored values that do not fit the new version. It reads the cluster's data only once.
func (c *check) badValues() (*nodev1.BadValues, error) {
	if c.bad != nil {
		return c.bad, nil
	}
	version, err := Version(c.registry, c.program)
	if err != nil {
		return nil, err
	}
	unchecked := cmp.Or(c.Uncounted, "the data was not read")
	if c.CheckValues != nil {
		if c.bad, unchecked, err = c.CheckValues(version.GetDescriptors(), slices.Sorted(maps.Keys(c.own))); err != nil {
			return nil, err
		}
	}
	if unchecked != "" {
		c.report.Add(Change{Subject: "cluster", Text: "stored values were not checked against the new types and members: " + unchecked})
	}
	c.bad = cmp.Or(c.bad, &nodev1.BadValues{})
	return c.bad, nil
}

// Messages returns the messages in the descriptors of a [Version] or of a history, by name.
func Messages(descriptors []byte) (map[protoreflect.FullName]protoreflect.MessageDescriptor, error) {
	messages, err := decodeMessages(descriptors)
	if err != nil {
		return nil, fmt.Errorf("decode the descriptors: %w", err)
	}
	return messages, nil
}

// MaxExamples is the number of bad values beyond which only the first of each field is listed.
const MaxExamples = 1000

// AddBadValues adds the results of one part of a scan to a sum.
func AddBadValues(sum, part *nodev1.BadValues) {
	if sum.Counts == nil {
		sum.Counts = map[string]uint64{}
	}
	for _, example := range part.GetExamples() {
		if _, listed := sum.GetCounts()[example.GetField()]; !listed || len(sum.GetExamples()) < MaxExamples {
			sum.Examples = append(sum.Examples, example)
			sum.Counts[example.GetField()] += 0
		}
	}
	for field, n := range part.GetCounts() {
		sum.Counts[field] += n
	}
}
