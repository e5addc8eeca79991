package sink

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"writ/actors/apps/definitions"
	"writ/actors/apps/manifest"
	"writ/base/model"
	"writ/base/record"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Declarations implements definitions.Declarer.
func (s *Set) Declarations() definitions.Declarations { return s.cfg.Registry.Sinks() }

// Missing returns the names of the sinks that this binary declares in code, but that have no definition in
// the cluster yet.
func (s *Set) Missing() []string {
	return s.Declarations().Missing(s.view().state, nodev1.Definition_SINK)
}

// Unusable returns an error if a declared sink would not work even if it were defined.
func (s *Set) Unusable(name string) error { return manifest.CheckFunctionCaller(s.cfg.Registry, name) }

// CheckDeclarations validates the sinks that are declared in code, and returns their errors. It ignores
// anything that an operator can still supply when defining the sink, such as a missing connector.
func CheckDeclarations(registry *model.Registry, known map[string]connectors.Open) error {
	s := &Set{cfg: Config{Registry: registry, Connectors: known}}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(registry.Sinks())) {
		if err := s.checkDeclaration(name, registry.Sinks()[name]); err != nil {
			errs = append(errs, fmt.Errorf("sink %q: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

func (s *Set) checkDeclaration(name, text string) error {
	d, err := s.parsePart(text)
	if err == nil {
		err = s.checkNames(d)
	}
	if err != nil || d.connector == "" {
		return err
	}
	connector, err := s.cfg.Connectors[d.connector]([]byte(d.settings), definitions.Secrets(""))
	if err == nil {
		defer connector.Close()
		return s.checkGivingUp(name, connector)
	}
	if _, wrong := errors.AsType[*connectors.SettingError](err); wrong {
		return fmt.Errorf("%s: %w", d.connector, err)
	}
	return nil
}

// AwaitsDefinition reports whether a lane is parked because its destination was neither a kind nor a sink.
func AwaitsDefinition(destination string, lane *recordv1.Lane) bool {
	return record.AwaitsDefinition(destination, lane)
}
