package source

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/connectors"
)

// anyType is the catch-all record type. Its routes apply to every type that has no routes of its own.
const anyType = "*"

// route is a rule in a source's definition that converts the source's records of one type to commands.
type route struct {
	types commandjson.Types

	Kind    string              `json:"kind" need:"the kind of entity that gets the command"`
	Command string              `json:"command" need:"the name of the command, such as \"Deposit\""`
	When    conditions          `json:"when"`
	ID      location            `json:"id"`
	Key     oneOrMany[location] `json:"idempotency_key"`
	Fields  fields              `json:"fields"`
	// Optional lists the names in Fields that a record may lack.
	Optional []string `json:"optional"`
	// Constants maps field names to fixed values, which are set in every command that the route builds.
	Constants map[string]json.RawMessage `json:"constants"`
	Unknown   string                     `json:"unknown_fields"`
	// Tombstone makes the route apply to Kafka records without a value, and to no others.
	Tombstone bool `json:"tombstone"`

	def     *model.Definition // looked up once, because a deploy may remove the kind at any time
	message protoreflect.MessageDescriptor
	legacy  bool
	// misfit says why the command refuses whatever the route builds. It is nil for most routes.
	misfit error
}

// fields is the part of a route that says where to find the command's field values in a source's record. It
// has two forms: the location of one object that holds all the values, or a map from each field's name to the
// location of its value.
type fields struct {
	all  location
	each map[string]location
}

func (f *fields) UnmarshalJSON(text []byte) error {
	if bytes.HasPrefix(text, []byte("{")) {
		return json.Unmarshal(text, &f.each)
	}
	return json.Unmarshal(text, &f.all)
}

// condition requires the value at a location in a record to equal one of the listed values. A null in the
// list also matches a missing value.
type condition struct {
	at     location
	values []commandjson.Value
}

type conditions []condition

func (c *conditions) UnmarshalJSON(text []byte) error {
	const form = `write locations with the values they must have, such as {"/status": "paid"} or {"/status": ["paid", "settled"]}`
	object, err := commandjson.Parse(text)
	if err != nil || len(object.Names) == 0 {
		return errors.New(form)
	}
	for i, name := range object.Names {
		one := condition{values: object.Members[i : i+1]}
		if list := object.Members[i]; list.Sort == commandjson.List {
			one.values = list.Members
		}
		if err := one.at.UnmarshalText([]byte(name)); err != nil {
			return fmt.Errorf("%q: %w", name, err)
		}
		if name == "" || len(one.values) == 0 || slices.ContainsFunc(one.values, isCompound) {
			return errors.New(form)
		}
		*c = append(*c, one)
	}
	return nil
}

func isCompound(v commandjson.Value) bool {
	return v.Sort == commandjson.List || v.Sort == commandjson.Object
}

// hold reports whether a source's record meets all conditions. A condition cannot be evaluated if the
// record's value is missing or has the wrong type. That is an error unless another condition is false.
// Without the error, a wrong location in a definition would silently make the source ignore every record.
func (c conditions) hold(m *message) (bool, error) {
	var undecided error
	for _, one := range c {
		switch holds, err := one.holds(m); {
		case err != nil:
			undecided = fmt.Errorf("the route's condition cannot be decided: %w", err)
		case !holds:
			return false, nil
		}
	}
	return undecided == nil, undecided
}

func (c condition) holds(m *message) (bool, error) {
	v, err := m.find(c.at)
	if err != nil {
		return false, err
	}
	accepts := func(sort commandjson.Sort) bool {
		return slices.ContainsFunc(c.values, func(want commandjson.Value) bool { return want.Sort == sort })
	}
	switch {
	case v == nil && !accepts(commandjson.Null):
		return false, errNothingAt(c.at)
	case v == nil || v.Sort == commandjson.Null:
		return accepts(commandjson.Null), nil
	case !accepts(v.Sort) && !accepts(commandjson.Null):
		return false, fmt.Errorf("it has %.64s at %s, which is of another JSON type than %s", v.Raw, c.at, c.values[0].Raw)
	}
	return slices.ContainsFunc(c.values, func(want commandjson.Value) bool { return equal(v, &want) }), nil
}

// equal compares two values that are neither lists nor objects. It compares numbers by value.
func equal(a, b *commandjson.Value) bool {
	switch {
	case a.Sort != b.Sort:
		return false
	case a.Sort == commandjson.Number:
		x, _, bad := big.ParseFloat(a.Text, 10, 256, big.ToNearestEven)
		y, _, worse := big.ParseFloat(b.Text, 10, 256, big.ToNearestEven)
		return bad == nil && worse == nil && x.Cmp(y) == 0
	case a.Sort == commandjson.Text:
		return a.Text == b.Text
	}
	return bytes.Equal(a.Raw, b.Raw)
}

// parseRoutes parses the routes for one record type. The text is a single route, a list of routes, or
// "ignore", which yields no routes. In a list, the first route that matches a record applies.
func parseRoutes(text []byte, registry *model.Registry, legacy bool) ([]*route, error) {
	if string(text) == `"ignore"` {
		return nil, nil
	}
	if bytes.IndexAny(text, "{[") != 0 {
		return nil, errors.New(`write a route such as {"kind": "account", "command": "Deposit"}, a list of routes, or exactly "ignore"`)
	}
	var texts oneOrMany[json.RawMessage]
	if err := json.Unmarshal(text, &texts); err != nil {
		return nil, err
	}
	var routes []*route
	for _, text := range texts {
		r := &route{Unknown: "ignore", legacy: legacy}
		if legacy {
			r.Unknown = "reject"
		}
		if err := r.parse(text, registry); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(routes, func(earlier *route) bool { return earlier.When == nil && earlier.Tombstone == r.Tombstone }) {
			return nil, errors.New(`only the last route of a list may be without "when": those after it would never apply`)
		}
		routes = append(routes, r)
	}
	return routes, nil
}

func (r *route) parse(text []byte, registry *model.Registry) (err error) {
	if err := connectors.Decode(text, r); err != nil {
		return err
	}
	r.def = registry.Kind(r.Kind)
	if r.def == nil || r.def.Internal() {
		return fmt.Errorf(`"kind": %q is not registered; registered: %s`, r.Kind, strings.Join(registry.Kinds(), ", "))
	}
	if r.Command, err = commandjson.FullName(r.Command, r.def.Commands()); err != nil {
		return fmt.Errorf(`"command": %w`, err)
	}
	for _, l := range r.locations() {
		if r.Tombstone && l.part == inBody && l.text != "" {
			return fmt.Errorf(`%q: a tombstone has no body: take the value from its key or a header`, l)
		}
	}
	handler := r.def.Command(r.Command)
	r.message = handler.Type.Descriptor()
	for _, name := range r.Optional {
		if _, listed := r.Fields.each[name]; !listed {
			return fmt.Errorf(`"optional": %q is not one of the names in "fields"`, name)
		}
	}
	unset := map[string]json.RawMessage{}
	for name := range r.Fields.each {
		if _, twice := r.Constants[name]; twice {
			return fmt.Errorf("the field %q is also among the constants", name)
		}
		unset[name] = nil
	}
	// Build a trial command, so that wrong field names and constants are reported now instead of for every
	// record.
	r.types = registry.Types(r.Kind)
	trial, err := r.build(r.types, unset)
	var violations []fieldtype.Violation
	if omitted, ok := errors.AsType[*commandjson.OmittedError](err); ok && trial != nil {
		violations = omitted.Fields
	} else if err != nil {
		return err
	}
	command := handler.Type.New().Interface()
	if err := proto.Unmarshal(trial.GetValue(), command); err != nil {
		return err
	}
	r.misfit = fieldtype.Error(slices.DeleteFunc(append(violations, fieldtype.CheckInput(command)...), r.recordMaySupply))
	return connectors.OneOf("unknown_fields", r.Unknown, "ignore", "reject")
}

// recordMaySupply reports whether a violation in the route's constants is only the lack of a value that records have.
func (r *route) recordMaySupply(v fieldtype.Violation) bool {
	name, _, _ := strings.Cut(strings.ReplaceAll(v.Path, "[", "."), ".")
	if _, fixed := r.constant(name); fixed || !v.Missing() {
		return false
	}
	for given := range r.Fields.each {
		field := commandjson.Field(r.message, given)
		if field == v.Field || (field != nil && field.ContainingOneof() != nil && field.ContainingOneof() == v.Field.ContainingOneof()) {
			return true
		}
	}
	return r.Fields.each == nil && (!r.Tombstone || r.Fields.all.text != "")
}

// locations returns all locations that the route reads.
func (r *route) locations() []location {
	all := slices.Concat([]location{r.ID, r.Fields.all}, r.Key, slices.Collect(maps.Values(r.Fields.each)))
	for _, c := range r.When {
		all = append(all, c.at)
	}
	return all
}

// build creates the command from the given fields and the route's constants.
func (r *route) build(types commandjson.Types, given map[string]json.RawMessage) (*anypb.Any, error) {
	maps.Copy(given, r.Constants)
	text, err := json.Marshal(given)
	if err != nil {
		return nil, err
	}
	v, err := commandjson.Parse(text)
	if err != nil {
		return nil, err
	}
	return commandjson.Command(types, r.Command, v)
}

func (r *route) command(m *message) (*anypb.Any, error) {
	types := r.types
	if r.Unknown == "ignore" {
		types = commandjson.IgnoreUnknown(types)
	}
	if r.Fields.each == nil {
		return r.commandOfObject(types, m)
	}
	given := map[string]json.RawMessage{}
	for _, name := range slices.Sorted(maps.Keys(r.Fields.each)) {
		v, err := m.find(r.Fields.each[name])
		switch optional := slices.Contains(r.Optional, name); {
		case err != nil:
			return nil, err
		case v != nil && v.Sort != commandjson.Null:
			given[name] = v.Raw
		case !optional && (v == nil || r.legacy):
			return nil, fmt.Errorf(`%w: if that is normal, list %q in the route's "optional"`, errNothingAt(r.Fields.each[name]), name)
		}
	}
	return r.build(types, given)
}

func (r *route) commandOfObject(types commandjson.Types, m *message) (*anypb.Any, error) {
	v, err := m.find(r.Fields.all)
	if err != nil {
		return nil, err
	}
	if v == nil || v.Sort == commandjson.Null {
		return nil, errNothingAt(r.Fields.all)
	}
	if m.embedded {
		v = v.Embedded()
	}
	isField := func(name string) bool { return commandjson.Field(r.message, name) != nil }
	if r.Unknown == "ignore" && len(v.Names) > 0 && r.message.Fields().Len() > len(r.Constants) && !slices.ContainsFunc(v.Names, isField) {
		// Refuse an object that has none of the command's fields. It is probably an envelope around the real
		// data, and ignoring all its fields would execute an empty command.
		return nil, fmt.Errorf(`none of its fields (%.200s) is a field of %s: point the route's "fields" at them, or write "fields": {}`, strings.Join(v.Names, ", "), r.Command)
	}
	if len(r.Constants) == 0 || v.Sort != commandjson.Object {
		return commandjson.Command(types, r.Command, v)
	}
	given := map[string]json.RawMessage{}
	for i, name := range v.Names {
		constant, fixed := r.constant(name)
		if !fixed {
			given[name] = v.Members[i].Raw
		} else if member := &v.Members[i]; r.legacy || member.Sort != commandjson.Null && !equal(member, constant) {
			return nil, fmt.Errorf("the field %q is also among the constants, and the record has %.64s", name, member.Raw)
		}
	}
	return r.build(types, given)
}

// constant returns the route's constant value for the command's field with the given name, if there is one.
// The name may be the field's protobuf name or its JSON name.
func (r *route) constant(name string) (*commandjson.Value, bool) {
	field := commandjson.Field(r.message, name)
	for other, text := range r.Constants {
		if field != nil && commandjson.Field(r.message, other) == field {
			v, err := commandjson.ParseAny(text)
			return v, err == nil
		}
	}
	return nil, false
}
