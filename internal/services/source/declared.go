package source

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"writ/actors/apps/definitions"
	"writ/base/model"
	"writ/connectors"
	"writ/connectors/webhook"
)

// Declarations implements definitions.Declarer.
func (s *Sources) Declarations() definitions.Declarations { return s.cfg.Registry.Sources() }

// checkDeclarations validates the settings and routes that kinds declare for sources in code. It does not
// report missing settings, because the operator's definition may supply them.
func (r Readers) checkDeclarations(registry *model.Registry) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(registry.Sources())) {
		if err := r.checkDeclaration(registry, registry.Sources()[name]); err != nil {
			errs = append(errs, fmt.Errorf("source %q: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

func (r Readers) checkDeclaration(registry *model.Registry, text string) error {
	var given settings
	if err := connectors.Decode([]byte(text), &given); err != nil {
		return err
	}
	if d := new(definition); len(given.Webhook)+len(given.Kafka)+len(given.Postgres) > 0 {
		if err, wrong := errors.AsType[*connectors.SettingError](d.open(given, r, definitions.Secrets(""))); wrong {
			return fmt.Errorf("%q: %w", d.system, err)
		}
	}
	var routes map[string]json.RawMessage
	if err := json.Unmarshal(given.Routes, &routes); err != nil {
		return err
	}
	for _, t := range slices.Sorted(maps.Keys(routes)) {
		if _, err := parseRoutes(routes[t], registry, false); err != nil {
			return fmt.Errorf("route %q: %w", t, err)
		}
	}
	return nil
}

// Misfits describes the routes of a source whose commands would refuse every record. The definition may be incomplete.
func Misfits(registry *model.Registry, definition string) (all []string) {
	var given struct {
		Routes map[string]json.RawMessage `json:"routes"`
	}
	_ = json.Unmarshal([]byte(definition), &given) // other checks report what is not valid
	for _, t := range slices.Sorted(maps.Keys(given.Routes)) {
		routes, _ := parseRoutes(given.Routes[t], registry, false)
		for _, r := range routes {
			if r.misfit != nil {
				all = append(all, fmt.Sprintf(`route %q: %s will refuse every record, so correct the route's "constants" or "fields": %v`, t, r.Command, r.misfit))
			}
		}
	}
	return all
}

// Sign returns the HTTP headers, including the signature, that a sender would use to post the given webhook
// body now. definition is the source's complete definition, and extraHeaders lists additional
// headers as "Name: value".
func Sign(definition string, secrets connectors.Secrets, id string, body []byte, extraHeaders []string) (http.Header, error) {
	var given settings
	if err := connectors.Decode([]byte(definition), &given); err != nil || given.Webhook == nil {
		return nil, errors.New("it is not defined as a source of webhooks")
	}
	verifier, err := webhook.OpenVerifier(given.Webhook, secrets)
	if err != nil {
		return nil, err
	}
	header, err := verifier.Sign(id, body, time.Now())
	if err != nil {
		return nil, err
	}
	header.Set("Content-Type", "application/json")
	for _, line := range extraHeaders {
		name, value, ok := strings.Cut(line, ":")
		if !ok {
			return nil, fmt.Errorf(`header %.64q: write it as "Name: value"`, line)
		}
		header.Set(strings.TrimSpace(name), strings.TrimSpace(value))
	}
	return header, nil
}
