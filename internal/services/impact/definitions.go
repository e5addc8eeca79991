package impact

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/actors/apps/definitions"
	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/actors/sink"
	"writ/base/model"
	"writ/internal/services/guarantee"
	"writ/internal/services/readers"
	"writ/internal/services/source"
	nodev1 "writ/proto/writ/node/v1"
)

// definitionCheck compares the cluster's sinks or sources with the declarations of the next kinds.
type definitionCheck struct {
	Cluster
	program string
	next    *model.Registry
	sources *source.Sources
	of      nodev1.Definition_Class
	class   definitions.Class
	changes []schema.Change
}

func (c Cluster) definitions(program string, next *model.Registry) []schema.Change {
	state, noSecrets := func() *nodev1.MetaState { return c.State }, definitions.Secrets("")
	sinks := sink.NewSet(sink.Config{Registry: next, Connectors: c.Connectors, Secrets: noSecrets, State: state, Clock: time.Now})
	defer sinks.Close()
	sources := source.New(source.Config{Registry: next, Readers: readers.All(), Secrets: noSecrets, Meta: state, Window: guarantee.WindowOf})
	check := &definitionCheck{Cluster: c, program: program, next: next, sources: sources}
	check.compareAll(nodev1.Definition_SINK, sinks, sinks.Declarations())
	check.compareAll(nodev1.Definition_SOURCE, sources, sources.Declarations())
	return check.changes
}

func (c *definitionCheck) add(breaks bool, name, text string) {
	c.changes = append(c.changes, schema.Change{Breaks: breaks, Subject: definitions.Noun(c.of) + " " + name, Text: strings.TrimSuffix(text, ".")})
}

func (c *definitionCheck) compareAll(of nodev1.Definition_Class, class definitions.Class, declared definitions.Declarations) {
	c.of, c.class = of, class
	missing := declared.Missing(c.State, of)
	if c.program == schema.Compiled { // an app is meant to be deployed before its sinks are defined
		for _, name := range missing {
			c.add(false, name, definitions.Describe(c.State, class, of, name).GetProblems()[0])
		}
	}
	for _, name := range missing {
		for _, misfit := range c.misfits(declared[name]) {
			c.add(true, name, misfit)
		}
	}
	if err := definitions.CheckCount(c.State, of, len(missing)); err != nil {
		c.changes = append(c.changes, schema.Change{Subject: "cluster", Text: fmt.Sprintf("not all declared %ss can be defined: %v", definitions.Noun(of), err)})
	}
	for _, deployed := range c.Definitions[of] {
		// A program that embeds Writ can give its nodes connectors that this binary lacks.
		foreign := of == nodev1.Definition_SINK && deployed.GetType() != "" && c.Connectors[deployed.GetType()] == nil
		if !foreign && !deployed.GetMissing() {
			c.compare(deployed, definitions.Describe(c.State, class, of, deployed.GetName()))
		}
	}
}

// misfits describes a source's routes that lack what the next version of their commands needs.
func (c *definitionCheck) misfits(definition string) []string {
	if c.of != nodev1.Definition_SOURCE {
		return nil
	}
	return source.Misfits(c.next, definition)
}

func effective(info *nodev1.DefinitionInfo) string {
	return cmp.Or(info.GetEffectiveJson(), info.GetDefinition().GetJson())
}

func (c *definitionCheck) compare(was, is *nodev1.DefinitionInfo) {
	name, compiled := was.GetName(), c.program == schema.Compiled
	for _, warning := range is.GetWarnings() {
		if isNew := !slices.Contains(was.GetWarnings(), warning); compiled || isNew {
			c.add(isNew && slices.Contains(c.misfits(effective(is)), warning), name, warning)
		}
	}
	// If the cluster reports no type for a definition, it is already invalid there.
	wasValid, problems := was.GetType() != "", is.GetProblems()
	switch changed := definitions.Changed(effective(was), effective(is)); {
	case len(problems) > 0 && compiled:
		// The sinks of functions belong to apps, so a binary's check only warns of them.
		c.add(wasValid && was.GetType() != manifest.WorkerConnector, name, "its definition is not valid for this binary: "+problems[0])
	case len(problems) > 0 && (wasValid || len(changed) > 0):
		c.invalid(was, is)
	case len(changed) > 0 && definitions.CheckExposure(c.State, is) != nil:
		c.add(true, name, "its declaration changes, and "+is.GetExposure())
	case len(changed) > 0:
		text := "its declaration changes " + strings.Join(changed, ", ")
		if others := slices.DeleteFunc(c.users(is), func(user string) bool { return user == schema.ProgramName(c.program) }); len(others) > 0 {
			text += ", and it is also used by " + list(others)
		}
		if consequences := c.class.Consequences(name, effective(was), effective(is)); len(consequences) > 0 {
			text += ": " + strings.Join(consequences, " ")
		}
		c.add(c.of == nodev1.Definition_SOURCE && c.sources.ChangesKeys(name, effective(was), effective(is)), name, text)
	}
}

// invalid reports a definition that the change of an app leaves invalid. That breaks only if a kind still uses it,
// and it loses a setting or has a retry horizon that exceeds a window.
func (c *definitionCheck) invalid(was, is *nodev1.DefinitionInfo) {
	name, problem, users, wasValid := was.GetName(), is.GetProblems()[0], c.users(is), was.GetType() != ""
	if len(users) == 0 {
		c.add(false, name, fmt.Sprintf(`no kind uses it any more, and its definition becomes invalid: %s; let its waiting work finish first, `+
			`and then run "writ %ss remove"`, problem, definitions.Noun(c.of)))
		return
	}
	text := fmt.Sprintf("it is used by %s, and its definition becomes invalid: %s", list(users), problem)
	restored, dropped := definitions.WithDropped(effective(was), effective(is), "routes", "subscribe")
	if _, err := c.class.Describe(name, restored, c.State); err == nil {
		c.add(wasValid, name, fmt.Sprintf(`%s; no kind declares %s any more, so add that with "writ %ss set" first`, text, strings.Join(dropped, ", "), definitions.Noun(c.of)))
		return
	}
	only := map[string]*nodev1.Definition{name: is.GetDefinition()}
	c.add(wasValid && c.of == nodev1.Definition_SOURCE && c.sources.CheckContract(c.State.GetContract(), only) != nil, name, text)
}

// users names the programs whose kinds use a sink or source after the change, sorted.
func (c *definitionCheck) users(info *nodev1.DefinitionInfo) []string {
	named, users := kindsIn(effective(info)), map[string]bool{}
	for def := range c.next.All() {
		if slices.Contains(named, def.Name()) || c.of == nodev1.Definition_SINK && calls(def, info.GetName()) {
			users[schema.ProgramName(def.App)] = true
		}
	}
	return slices.Sorted(maps.Keys(users))
}

func calls(kind *model.Definition, name string) bool {
	for request := range kind.SinkReplies {
		if request.Sink == name {
			return true
		}
	}
	return slices.Contains(kind.EmitsTo, name)
}

// kindsIn returns the kinds that a definition subscribes to or routes to, even if the definition is invalid.
func kindsIn(text string) []string {
	var definition struct{ Subscribe, Routes map[string]json.RawMessage }
	_ = json.Unmarshal([]byte(text), &definition) // a malformed part names no kind
	kinds := slices.Collect(maps.Keys(definition.Subscribe))
	for _, oneOrMore := range definition.Routes {
		routes := make([]struct{ Kind string }, 1)
		if json.Unmarshal(oneOrMore, &routes[0]) != nil {
			_ = json.Unmarshal(oneOrMore, &routes)
		}
		for _, r := range routes {
			kinds = append(kinds, r.Kind)
		}
	}
	return kinds
}

// list joins the first few names.
func list(names []string) string {
	const shown = 10
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}
