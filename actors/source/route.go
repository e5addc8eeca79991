package source

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/connectors"
	"writ/internal/commandjson"
	sourcev1 "writ/proto/writ/source/v1"
)

// anyType names the route of all types that have none of their own.
const anyType = "*"

// route makes commands of the records of one type.
type route struct {
	Kind    string              `json:"kind" need:"the kind of entity that gets the command"`
	Command string              `json:"command" need:"the name of the command, such as \"Deposit\""`
	ID      commandjson.Pointer `json:"id"`
	Fields  fields              `json:"fields"`
	// Constants are fields that all commands of the route have.
	Constants map[string]json.RawMessage `json:"constants"`
}

// fields says where a command's fields stand: all in one object, or each in its own place.
type fields struct {
	all  commandjson.Pointer
	each map[string]commandjson.Pointer
}

func (f *fields) UnmarshalJSON(text []byte) error {
	if bytes.HasPrefix(text, []byte("{")) {
		return json.Unmarshal(text, &f.each)
	}
	return json.Unmarshal(text, &f.all)
}

// parseRoute returns nil for a type that is to be ignored.
func parseRoute(text []byte, registry *entity.Registry) (*route, error) {
	if string(text) == `"ignore"` {
		return nil, nil
	}
	r := &route{}
	if err := connectors.Decode(text, r); err != nil {
		return nil, err
	}
	if kinds := registry.Kinds(); !slices.Contains(kinds, r.Kind) {
		return nil, fmt.Errorf(`"kind": %q is not registered; registered: %s`, r.Kind, strings.Join(kinds, ", "))
	}
	var err error
	if r.Command, err = commandjson.FullName(r.Command, registry.Kind(r.Kind).Commands()); err != nil {
		return nil, fmt.Errorf(`"command": %w`, err)
	}
	unset := map[string]json.RawMessage{}
	for name := range r.Fields.each {
		unset[name] = nil
	}
	_, err = r.build(unset) // finds wrong names and constants now, not in every record
	return r, err
}

// build makes the command of some fields and the constants.
func (r *route) build(given map[string]json.RawMessage) (*anypb.Any, error) {
	for name, value := range r.Constants {
		if _, twice := given[name]; twice {
			return nil, fmt.Errorf("the field %q is also among the constants", name)
		}
		given[name] = value
	}
	text, err := json.Marshal(given)
	if err != nil {
		return nil, err
	}
	v, err := commandjson.Parse(text)
	if err != nil {
		return nil, err
	}
	return commandjson.Command(protoregistry.GlobalTypes, r.Command, v)
}

func (r *route) command(body *commandjson.Value) (*anypb.Any, error) {
	given := map[string]json.RawMessage{}
	for name, pointer := range r.Fields.each {
		v, err := body.At(pointer)
		if err != nil {
			return nil, err
		}
		given[name] = v.Raw
	}
	if r.Fields.each == nil {
		v, err := body.At(r.Fields.all)
		if err != nil {
			return nil, err
		}
		if len(r.Constants) == 0 || v.Sort != commandjson.Object {
			return commandjson.Command(protoregistry.GlobalTypes, r.Command, v)
		}
		for i, name := range v.Names {
			given[name] = v.Members[i].Raw
		}
	}
	return r.build(given)
}

func (d *definition) routeOf(recordType string) (r *route, known bool) {
	if r, known = d.routes[recordType]; !known {
		r, known = d.routes[anyType]
	}
	return r, known
}

// translate makes the command of a record, nil if the record is ignored. It refuses all that
// would make the intake refuse the whole batch: one such record would stop the source.
func (d *definition) translate(record connectors.Record, limits Limits) (*sourcev1.Command, error) {
	if record.Err != nil {
		return nil, record.Err
	}
	body, unread := parseBody(record.Body, limits.record())
	if record.Type == "" {
		if unread != nil {
			return nil, unread
		}
		if t := body.Get("type"); t != nil {
			record.Type = t.Text
		}
	}
	r, known := d.routeOf(record.Type)
	switch {
	case !known:
		return nil, fmt.Errorf("there is no route for its type, %.100q", record.Type)
	case r == nil:
		return nil, nil
	case unread != nil:
		return nil, unread
	}
	id, noID := r.entityID(record.Key, body, limits.ID)
	command, err := r.command(body)
	if err = cmp.Or(noID, err); err != nil {
		return nil, err
	}
	if size := len(command.GetValue()); size > limits.record() {
		return nil, fmt.Errorf("its command has %d bytes, and the most is %d", size, limits.record())
	}
	return &sourcev1.Command{Kind: r.Kind, Id: id, Command: command, Record: short(record.Name)}, nil
}

func parseBody(body []byte, most int) (*commandjson.Value, error) {
	if len(body) > most {
		return nil, fmt.Errorf("it has %d bytes, and the most is %d", len(body), most)
	}
	return commandjson.Body(body)
}

func (r *route) entityID(id string, body *commandjson.Value, most int) (string, error) {
	if r.ID != "" {
		v, err := body.At(r.ID)
		if err != nil {
			return "", err
		}
		if id = v.Text; id == "" || v.Sort == commandjson.Number && strings.ContainsAny(id, ".eE") { // 7.0 would not be entity 7
			return "", fmt.Errorf("the id at %s must be a text or a whole number", r.ID)
		}
	}
	switch {
	case id == "":
		return "", errors.New(`it has no key to serve as the entity's id: give the route an "id"`)
	case len(id) > most || !utf8.ValidString(id):
		return "", fmt.Errorf("the id %.64q must be UTF-8 of at most %d bytes", id, most)
	case r.ID == "" && (id[0] == '"' || id[0] == 0): // as Kafka's serializers write JSON, numbers and Avro
		return "", fmt.Errorf(`the key %.64q is no plain text: write it as such, or give the route an "id"`, id)
	}
	return id, nil
}
