package httpapi

import (
	"cmp"
	"math"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/schema"
	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
)

// describe builds the OpenAPI description of the node's kinds.
func (a *API) describe() object {
	paths := object{"/v1/" + batchPath: object{"post": batchOperation()}, "/v1/" + leadersPath: object{"get": leadersOperation()}}
	all := schemas{byName: map[string]object{}, first: map[string]protoreflect.MessageDescriptor{}}
	all.byName["Problem"] = outcomeSchema(object{
		"title": typed("string"), "status": typed("integer"),
	})
	for _, kind := range a.cfg.Registry.Kinds() {
		def := a.cfg.Registry.Kind(kind)
		if def == nil { // a deploy has just removed it
			continue
		}
		all.app = def.App
		for _, rt := range kindRoutes() {
			if rt.offered(def) {
				paths["/v1/"+kind+rt.suffix] = object{"get": all.kindOperation(def, rt)}
			}
		}
		for _, rt := range routes() {
			add := func(name string, h *model.Handler) {
				paths["/v1/"+kind+"/{id}"+strings.Replace(rt.path, "*", name, 1)] = object{strings.ToLower(rt.method): all.operation(def, rt, name, h)}
			}
			if rt.path == "" {
				add("", nil)
				continue
			}
			names, find := rt.messages(def)
			for _, name := range names {
				h := find(name)
				if short := commandjson.ShortName(name); clearName(short, name, names) {
					name = short
				}
				if !h.Private() && (rt.body || !h.AtLeastOnce) { // an at-least-once command has no outcome to look up or cancel
					add(name, h)
				}
			}
		}
	}
	doc := object{
		"openapi": "3.0.3", "info": object{"title": "Writ", "version": a.cfg.Version}, "paths": paths,
		"components": object{"schemas": all.byName, "securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}}},
	}
	if a.cfg.Browsers.Tokens {
		doc["security"] = []object{{"token": []string{}}}
	}
	return doc
}

func clearName(short, full string, names []string) bool {
	found, err := commandjson.FullName(short, names)
	return err == nil && found == full
}

// schemas collects the schemas of messages for an OpenAPI description.
type schemas struct {
	byName map[string]object
	// first holds the definition that is listed under each full name.
	first map[string]protoreflect.MessageDescriptor
	// app has the kind that is being described.
	app string
}

// name returns a message's full name. It adds the app's name if another app has a different message of that name.
func (s schemas) name(m protoreflect.MessageDescriptor) string {
	name := string(m.FullName())
	if s.first[name] == nil {
		s.first[name] = m
	}
	if schema.Difference(s.first[name], m) != "" {
		return name + "-" + cmp.Or(s.app, "_compiled")
	}
	return name
}

func (s schemas) operation(def *model.Definition, rt route, name string, h *model.Handler) object {
	parameters := []object{{"name": "id", "in": "path", "required": true, "schema": nonEmpty()}}
	for _, name := range rt.parameters {
		parameters = append(parameters, parameter(name))
	}
	parameters = append(parameters, sharedParameters()...)
	answer := object{"reply": object{}}
	switch {
	case h == nil:
		answer = object{"state": s.message(def.NewState().ProtoReflect().Descriptor())}
	case h.Reply != nil:
		answer["reply"] = s.message(h.Reply.Descriptor())
	}
	var schema object
	if rt.keyed {
		parameters = append(parameters, object{
			"name": keyHeader, "in": "header", "required": !h.AtLeastOnce, "schema": nonEmpty(),
			"description": "One for each intent, the same in every retry.",
		})
		if !rt.body {
			answer["state"] = choice("NEVER_SEEN", "IN_FLIGHT", "EXECUTED", "REJECTED", "EXPIRED", "CANCELLED")
		}
		schema = outcomeSchema(answer)
	} else {
		answer["version"], answer["log_index"], answer["age_seconds"] = formatted("integer", "int64"), formatted("integer", "int64"), typed("number")
		answer["exists"] = object{"type": "boolean", "description": "Whether the entity has a state. It is missing if a node of 0.13.0 has served the read."}
		schema = object{"type": "object", "properties": answer}
	}
	op := object{
		"operationId": strings.TrimSuffix(def.Name()+"_"+rt.name+"_"+name, "_"), "summary": rt.summary, "tags": []string{def.Name()}, "parameters": parameters,
		"responses": object{
			"200":     object{"description": "The answer.", "content": content(plainJSON, schema)},
			"default": object{"description": "A rejection or a refusal. After 409, 429 and 5xx, retry with the same key.", "content": content(problemJSON, reference("Problem"))},
		},
	}
	if rt.body {
		op["requestBody"] = object{"required": true, "content": content(plainJSON, s.message(h.Type.Descriptor()))}
	}
	return op
}

// sharedParameters returns the parameters that every route takes.
func sharedParameters() []object {
	return []object{{
		"name": tenantHeader, "in": "header", "schema": nonEmpty(),
		"description": "The tenant to act for, escaped as in a URL, if the token may name others than its own.",
	}}
}

// These patterns match the usual spellings of values. A node accepts a few others too.
const (
	decimalPattern  = `[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]{1,17})?`
	durationPattern = `-?[0-9]{1,12}(\.[0-9]{1,9})?s`
	// waitPattern matches the durations from minWait to callTimeout.
	waitPattern = `([1-9][0-9]{2,3}|[12][0-9]{4}|30000)ms|(0\.[1-9][0-9]{0,8}|([1-9]|[12][0-9])(\.[0-9]{1,9})?|30)s`
)

func parameter(name string) object {
	p := map[string]object{
		"issued_at":       {"schema": formatted("string", "date-time"), "description": "The time of the first attempt. It protects retries after the window."},
		"if_version":      {"schema": unsigned64(), "description": "Execute only if the entity has this version."},
		encodingParameter: {"schema": encodings(), "description": encodingText},
		"no_wait":         {"schema": typed("boolean"), "description": "Answer 409 if the key is being executed."},
		"wait":            {"schema": matching(waitPattern), "description": "The longest time to wait for the answer, from 100ms to 30s, such as 5s."},
		"min_version":     {"schema": unsigned64(), "description": "Wait until the entity has this version."},
		"stale":           {"schema": typed("boolean"), "description": "Let any replica answer."},
	}[name]
	p["name"], p["in"] = name, "query"
	return p
}

func outcomeSchema(p object) object {
	p["executed"], p["replayed"], p["rejected"] = choice("yes", "no", "unknown"), typed("boolean"), typed("boolean")
	p["reason"], p["detail"], p["not_compared"] = typed("string"), typed("string"), typed("boolean")
	p["metadata"] = object{"type": "object", "additionalProperties": typed("string")}
	p["version"], p["accepted_at"] = formatted("integer", "int64"), formatted("string", "date-time")
	return object{"type": "object", "required": []string{"executed", "replayed"}, "properties": p}
}

// message returns the schema of a message in protobuf's JSON mapping.
func (s schemas) message(m protoreflect.MessageDescriptor) object {
	switch strings.TrimPrefix(m.ParentFile().Path(), "google/protobuf") {
	case "/timestamp.proto":
		return formatted("string", "date-time")
	case "/duration.proto":
		return matching(durationPattern)
	case "/field_mask.proto":
		return typed("string")
	case "/wrappers.proto":
		return s.value(m.Fields().Get(0))
	case "/any.proto", "/struct.proto":
		return object{}
	}
	name := s.name(m)
	if s.byName[name] == nil {
		properties := object{}
		s.byName[name] = object{"type": "object", "properties": properties} // register it before its fields, because a message may contain itself
		var required []string
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			value := withDeclaration(s.value(fieldtype.Element(f)), f)
			if f.IsMap() {
				value = object{"type": "object", "additionalProperties": value}
			} else if f.IsList() {
				value = object{"type": "array", "items": value}
			}
			properties[f.TextName()] = value
			if fieldtype.Of(f).GetRequired() && !fieldtype.IsVariant(f) || fieldtype.MustBeGiven(f) {
				required = append(required, f.TextName())
				s.byName[name]["required"] = required
			}
		}
	}
	return reference(name)
}

// withDeclaration adds a field's declared format, members and default to the schema of its values.
func withDeclaration(value object, f protoreflect.FieldDescriptor) object {
	declared := fieldtype.Of(f)
	if declared.IsJSON() {
		return object{"description": "Any JSON value."}
	}
	if declared.IsEnum() {
		value["enum"] = declared.Values()
	} else if declared.IsText() {
		value["format"] = strings.ToLower(declared.GetType().String())
	}
	if declared.IsDecimal() {
		pattern := decimalPattern
		if !declared.GetRequired() { // the empty text means that the field is not set
			pattern += "|"
		}
		value["pattern"] = matching(pattern)["pattern"]
	}
	if declared.GetDefault() != "" && !declared.GetRequired() && !fieldtype.TellsUnset(f) && f.Cardinality() != protoreflect.Repeated {
		value["default"] = declared.GetDefault()
	}
	return value
}

func (s schemas) value(f protoreflect.FieldDescriptor) object {
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return s.message(f.Message())
	case protoreflect.EnumKind:
		var names []string
		for i := range f.Enum().Values().Len() {
			names = append(names, string(f.Enum().Values().Get(i).Name()))
		}
		return choice(names...)
	case protoreflect.BoolKind:
		return typed("boolean")
	case protoreflect.StringKind:
		return typed("string")
	case protoreflect.BytesKind:
		return formatted("string", "byte")
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return typed("number")
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return formatted("integer", "int32")
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return unsigned32(formatted("integer", "int64"))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return object{"type": "string", "pattern": "^[0-9]+$", "example": "0"}
	default: // 64-bit integers are strings, because JavaScript would round them
		return object{"type": "string", "pattern": "^-?[0-9]+$", "example": "0"}
	}
}

func typed(name string) object              { return object{"type": name} }
func formatted(name, format string) object  { return object{"type": name, "format": format} }
func choice(values ...string) object        { return object{"type": "string", "enum": values} }
func reference(name string) object          { return object{"$ref": "#/components/schemas/" + name} }
func content(media string, s object) object { return object{media: object{"schema": s}} }

func matching(pattern string) object {
	return object{"type": "string", "pattern": "^(" + pattern + ")$"}
}
func nonEmpty() object   { return object{"type": "string", "minLength": 1} }
func encodings() object  { return choice("json", string(protobufEncoding)) }
func unsigned64() object { return object{"type": "integer", "format": "int64", "minimum": 0} }

// unsigned32 limits the schema of an integer to 32 bits without a sign.
func unsigned32(schema object) object {
	schema["minimum"], schema["maximum"] = 0, uint32(math.MaxUint32)
	return schema
}
