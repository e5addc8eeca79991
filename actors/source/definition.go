package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"writ/actors/entity"
	"writ/connectors"
	"writ/connectors/kafka"
	"writ/connectors/postgres"
	"writ/connectors/webhook"
	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
)

// definition is a source as an operator wrote it, checked. It is immutable.
type definition struct {
	text, system string
	intake       entity.Ref
	routes       map[string]*route // by type
	// It has one of these.
	verifier *webhook.Verifier
	reader   connectors.Reader
}

// parse gives the intake even with an error.
func (s *Sources) parse(name, text string) (*definition, error) {
	given := struct {
		Webhook  json.RawMessage `json:"webhook"`
		Kafka    json.RawMessage `json:"kafka"`
		Postgres json.RawMessage `json:"postgres"`
		Tenant   string          `json:"tenant"`
		Routes   json.RawMessage `json:"routes"`
	}{Tenant: gateway.DefaultTenant}
	err := connectors.Decode([]byte(text), &given)
	d := &definition{text: text, intake: entity.Ref{Tenant: given.Tenant, Kind: intakeKind, ID: name}, routes: map[string]*route{}}
	switch t := given.Tenant; {
	case err != nil:
		return d, err
	case t == "" || len(t) > 64 || strings.TrimSpace(t) != t:
		return d, errors.New(`"tenant": write 1 to 64 bytes, without spaces around them`)
	case min(len(given.Webhook), 1)+min(len(given.Kafka), 1)+min(len(given.Postgres), 1) != 1:
		return d, errors.New(`give exactly one of "webhook", "kafka" and "postgres"`)
	case given.Webhook != nil:
		d.system = "webhook"
		d.verifier, err = webhook.OpenVerifier(given.Webhook, s.cfg.Secrets)
	case given.Kafka != nil:
		d.system = "kafka"
		d.reader, err = kafka.OpenReader(given.Kafka, s.cfg.Secrets)
	default:
		d.system = "postgres"
		d.reader, err = postgres.OpenReader(given.Postgres, s.cfg.Secrets)
	}
	if err != nil {
		return d, fmt.Errorf("%q: %w", d.system, err)
	}
	var routes map[string]json.RawMessage
	if json.Unmarshal(given.Routes, &routes) != nil || len(routes) == 0 {
		return d, errors.New(`"routes" must say what each type of record becomes, such as {"*": {"kind": "account", "command": "Deposit"}}`)
	}
	for _, t := range slices.Sorted(maps.Keys(routes)) {
		r, err := parseRoute(routes[t], s.cfg.Registry)
		switch {
		case err != nil:
			return d, fmt.Errorf("route %q: %w", t, err)
		case t != anyType && strings.Contains(t, anyType), strings.TrimSpace(t) != t: // it would never match
			return d, fmt.Errorf(`route %q: write one type exactly, or "*" for all others`, t)
		case r != nil && r.ID == "" && d.verifier != nil:
			return d, fmt.Errorf(`route %q: "id" is missing: where the entity's id stands in the body, such as "/data/customer"`, t)
		}
		d.routes[t] = r
	}
	return d, nil
}

// checkWindows refuses a sender that retries for longer than its keys are remembered.
func (s *Sources) checkWindows(d *definition, contract *nodev1.Contract) error {
	if d.verifier == nil {
		return nil
	}
	// For as long as a signature is valid, whoever has seen the request can repeat it.
	horizon := time.Duration(d.verifier.RetryHorizon)
	need := horizon + 2*webhook.Tolerance
	for _, r := range d.routes {
		if r == nil {
			continue
		}
		if window := s.cfg.Window(contract, s.cfg.Registry.Kind(r.Kind)); window < max(need, horizon) {
			return fmt.Errorf(`the sender retries for %v, and its signatures hold for some minutes more, but the window of kind %s is %v: a late retry would be executed again; it needs "writ contract set --kind %[2]s=%.0[4]fh"`,
				horizon, r.Kind, window, math.Ceil(need.Hours()))
		}
	}
	return nil
}

// CheckContract refuses a contract whose windows are too short for a source.
func (s *Sources) CheckContract(contract *nodev1.Contract, sources map[string]*nodev1.Definition) error {
	for name, stored := range sources {
		if d, err := s.parse(name, stored.GetJson()); err == nil {
			if err := s.checkWindows(d, contract); err != nil {
				return fmt.Errorf("source %s: %w", name, err)
			}
		}
	}
	return nil
}

// Describe implements definitions.Class.
func (s *Sources) Describe(name, text string, state *nodev1.MetaState) (*nodev1.DefinitionInfo, error) {
	d, err := s.parse(name, text)
	if err != nil {
		return nil, err
	}
	info := &nodev1.DefinitionInfo{Type: d.system}
	if d.verifier != nil {
		info.Target, info.Secrets = "POST /in/"+name, connectors.Names(d.verifier.Secret)
		info.Promise = "once for each id, within the window"
	} else {
		info.Target, info.Secrets = d.reader.Describe()
		info.Promise = "once for each record, for ever"
	}
	return info, s.checkWindows(d, state.GetContract())
}

// Check implements definitions.Class.
func (s *Sources) Check(ctx context.Context, name string) error {
	d, err := s.parse(name, s.cfg.Meta().GetSources()[name].GetJson())
	switch {
	case err != nil:
		return err
	case d.verifier != nil:
		return d.verifier.Check()
	}
	return d.reader.Check(ctx)
}

// Consequences implements definitions.Class.
func (s *Sources) Consequences(name, old, next string) []string {
	was, _ := s.parse(name, old) // as much as can be read of them
	now, _ := s.parse(name, next)
	switch {
	case next == "" && was.verifier != nil:
		return []string{"its webhooks will be refused, and their sender will give up in the end"}
	case next == "":
		return []string{"what was read is still executed; the position is kept, and a source of this name would go on from there"}
	case was.intake != now.intake:
		return []string{"another tenant has its own positions and keys: what was taken already may be executed there, too"}
	}
	// A type that gets its first route may have gone by that of all others so far.
	for _, t := range slices.AppendSeq(slices.Collect(maps.Keys(was.routes)), maps.Keys(now.routes)) {
		r, _ := was.routeOf(t)
		if n, _ := now.routeOf(t); was.verifier != nil && r != nil && (n == nil || n.Kind != r.Kind || n.Command != r.Command || n.ID != r.ID) {
			return []string{"a webhook that is retried across this change is executed again if it now leads to another entity or command"}
		}
	}
	return nil
}
