package httpapi

import (
	"reflect"
	"strings"

	"writ/actors/apps/stored"
	"writ/base/model"
)

// kindOperation describes a route of a whole kind.
func (s schemas) kindOperation(def *model.Definition, rt kindRoute) object {
	var parameters []object
	for _, name := range rt.parameters {
		_, text := kindParameter(name)
		parameters = append(parameters, object{
			"name": name, "in": "query", "required": name == "id" && rt.name != "watch", "schema": kindParameterSchema(def, name), "description": text,
		})
	}
	parameters = append(parameters, sharedParameters()...)
	if rt.name == "watch" {
		parameters = append(parameters, object{"name": "Last-Event-ID", "in": "header", "schema": typed("string"), "description": "Resume after the event with this id."})
	}
	answer := object{
		"list": stored.Page{}, "count": stored.Count{}, "show": stored.CommandHistory{}, "watch": stored.Changes{},
		"journal": stored.JournalPage{}, "projection": stored.Projection{},
	}[rt.name]
	media, text := plainJSON, "The answer."
	if rt.name == "watch" {
		media, text = eventStream, "Server-sent events; the data of each has this schema."
	}
	return object{
		"operationId": def.Name() + "_" + rt.name, "summary": rt.summary, "tags": []string{def.Name()}, "parameters": parameters,
		"responses": object{
			"200":     object{"description": text, "content": content(media, schemaOf(reflect.TypeOf(answer), s.content(def, rt)))},
			"default": object{"description": "A refusal. After 429 and 503, retry.", "content": content(problemJSON, reference("Problem"))},
		},
	}
}

// kindParameterSchema describes the values that checkKindParameter accepts.
func kindParameterSchema(def *model.Definition, name string) object {
	switch typ, _ := kindParameter(name); {
	case name == "index" && len(def.Indexes()) > 0:
		return choice(def.Indexes()...)
	case name == encodingParameter:
		return encodings()
	case name == "id":
		return nonEmpty()
	case name == "from_sequence":
		return object{"type": typ, "minimum": 0}
	case typ == "integer":
		return unsigned32(typed(typ))
	default:
		return typed(typ)
	}
}

// schemaOf returns the OpenAPI schema of t, which is one of the types in package stored. Fields of type
// `any` hold entity states or events. Their schema is given by the parameter "state".
func schemaOf(t reflect.Type, state object) object {
	if plain, ok := map[string]object{
		"string": typed("string"), "bool": typed("boolean"), "float64": typed("number"), "uint64": formatted("integer", "int64"),
		"[]uint8": formatted("string", "byte"), "time.Time": formatted("string", "date-time"), "interface {}": state,
		"stored.Message":    typed("object"),
		"map[string]string": {"type": "object", "additionalProperties": typed("string")},
	}[t.String()]; ok {
		return plain
	}
	if t.Kind() == reflect.Slice {
		return object{"type": "array", "items": schemaOf(t.Elem(), state)}
	}
	properties := object{}
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			properties[name] = schemaOf(f.Type, state)
		}
	}
	return object{"type": "object", "properties": properties}
}
