package model

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	appv1 "writ/proto/writ/app/v1"
)

// jsonObject is a JSON object as encoding/json decodes it.
type jsonObject = map[string]any

// declare collects and validates the sink and source declarations of all kinds.
func (r *Registry) declare() (errs []error) {
	sinks, sources := declarations{}, declarations{}
	compiledCallers := map[string]string{}
	routes := map[[2]string][]jsonObject{} // keyed by source name and record type
	for _, kind := range slices.Sorted(maps.Keys(r.kinds())) {
		def := r.kinds()[kind]
		for _, d := range def.sinks {
			if def.App == "" {
				compiledCallers[d.GetName()] = kind
			}
			err := sinks.add("sinks", def, d.GetName(), d.GetSettings())
			if r.kinds()[d.GetName()] != nil {
				err = errors.New("a kind has this name: give the sink another one")
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("kind %q: sink %q: %w", kind, d.GetName(), err))
			}
		}
		for _, command := range def.Commands() {
			for _, declared := range def.Command(command).routes {
				route, err := parseRoute(declared, kind, command)
				if err = cmp.Or(sources.add("sources", def, declared.GetSource(), declared.GetSettings()), err); err != nil {
					errs = append(errs, fmt.Errorf("kind %q: source %q: %w", kind, declared.GetSource(), err))
					continue
				}
				at := [2]string{declared.GetSource(), declared.GetType()}
				routes[at] = append(routes[at], route)
			}
		}
	}
	for at, list := range routes {
		if err := addRoutes(sources[at[0]].settings, at[1], list); err != nil {
			errs = append(errs, fmt.Errorf("source %q: %w", at[0], err))
		}
	}
	snapshot := r.Load()
	snapshot.Sinks, snapshot.Sources = sinks.texts(), sources.texts()
	snapshot.CompiledCallers = compiledCallers
	return errs
}

// declarations maps the names of sinks or sources to their settings.
type declarations map[string]declaredSettings

// declaredSettings holds the settings of a sink or source, and the first kind that declares them.
type declaredSettings struct {
	settings jsonObject
	by       *Definition
}

func (all declarations) add(subcommand string, by *Definition, name, text string) error {
	if !ValidName(name) || strings.ContainsAny(name[:1], "-_.") {
		return errors.New("the name must be 1 to 64 letters, digits, '-', '_' or '.', and begin with a letter or a digit")
	}
	settings, err := parseObject(text)
	switch known := all[name]; {
	case err != nil:
		return fmt.Errorf("its settings: %w", err)
	case len(known.settings) == 0:
		all[name] = declaredSettings{settings, by}
	case len(settings) > 0 && !reflect.DeepEqual(known.settings, settings):
		return fmt.Errorf(`it is declared twice with different settings, by %s and by %s: make them equal, or leave one empty; `+
			`"writ %s set" changes a setting for all of them without a deploy`, known.by.withApp(), by.withApp(), subcommand)
	}
	return nil
}

// withApp names a kind, and its app if it has one.
func (d *Definition) withApp() string {
	if app := d.App; app != "" {
		return fmt.Sprintf("kind %s of app %s", d.name, app)
	}
	return "kind " + d.name
}

func (all declarations) texts() map[string]string {
	texts := make(map[string]string, len(all))
	for name, d := range all {
		text, _ := json.Marshal(d.settings) // it was decoded from JSON
		texts[name] = string(text)
	}
	return texts
}

func parseObject(text string) (object jsonObject, err error) {
	text = cmp.Or(strings.TrimSpace(text), "{}")
	if err := json.Unmarshal([]byte(text), new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf("not valid JSON: %w", err)
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if d.Decode(&object) != nil || object == nil {
		return nil, errors.New("write a JSON object, {…}")
	}
	return object, nil
}

func parseRoute(r *appv1.Route, kind, command string) (jsonObject, error) {
	route, err := parseObject(r.GetRoute())
	if err == nil && (route["kind"] != nil || route["command"] != nil) {
		err = errors.New(`leave out "kind" and "command": they are those of the handler`)
	}
	if err != nil {
		return nil, fmt.Errorf("route %q: %w", r.GetType(), err)
	}
	route["kind"], route["command"] = kind, command
	return route, nil
}

func addRoutes(settings jsonObject, recordType string, list []jsonObject) error {
	if settings["routes"] == nil {
		settings["routes"] = jsonObject{}
	}
	routes, ok := settings["routes"].(jsonObject)
	switch {
	case !ok:
		return errors.New(`"routes" in its settings must be a JSON object`)
	case routes[recordType] != nil:
		return fmt.Errorf("type %q has a route both in its settings and at a handler: keep one", recordType)
	case len(list) == 1:
		routes[recordType] = list[0]
		return nil
	}
	var conditional, tombstones, others []jsonObject
	for _, route := range list {
		switch {
		case route["when"] != nil:
			conditional = append(conditional, route)
		case route["tombstone"] == true:
			tombstones = append(tombstones, route)
		default:
			others = append(others, route)
		}
	}
	if len(others) > 1 {
		return fmt.Errorf(`type %q has %d routes without "when", and only one could apply`, recordType, len(others))
	}
	routes[recordType] = slices.Concat(conditional, tombstones, others)
	return nil
}
