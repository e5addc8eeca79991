package source

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/actors/apps/definitions"
	"writ/base/format"
	"writ/base/model"
	"writ/connectors"
	"writ/connectors/webhook"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

const (
	defaultProblemRetention = 30 * 24 * time.Hour
	defaultKeyWindow        = 7 * 24 * time.Hour
)

// definition is the validated definition of a source. It is immutable.
type definition struct {
	text, system string
	// legacy is set if the definition's "version" is 1, so that the defaults of earlier releases apply. See
	// legacy.go.
	legacy    bool
	intake    model.Ref
	typeAt    location
	routes    map[string][]*route // by record type; the list is empty for a type that is ignored
	retention *sourcev1.Retention
	// Exactly one of verifier and reader is set.
	verifier *webhook.Verifier
	reader   connectors.Seeker

	routed   routedWebhooks
	attempts singleflight.Group // of held webhooks
}

type settings struct {
	Webhook          json.RawMessage     `json:"webhook"`
	Kafka            json.RawMessage     `json:"kafka"`
	Postgres         json.RawMessage     `json:"postgres"`
	Tenant           string              `json:"tenant"`
	Type             location            `json:"type"`
	Key              oneOrMany[location] `json:"idempotency_key"`
	Routes           json.RawMessage     `json:"routes"`
	KeyWindow        connectors.Duration `json:"key_window"`
	ProblemRetention connectors.Duration `json:"problem_retention"`
	Version          int                 `json:"version"`
}

// parse validates text, the JSON definition of the named source. It returns a definition even with an error,
// so that callers can still use its intake field to find the source's stored state.
func (s *Sources) parse(state *nodev1.MetaState, name, text string) (*definition, error) {
	given := settings{Tenant: auth.DefaultTenant, Version: 2}
	if definitions.Legacy(cmp.Or(state, &nodev1.MetaState{}), nodev1.Definition_SOURCE, name) {
		given.Version = 1
	}
	err := connectors.Decode([]byte(text), &given)
	d := &definition{
		text: text, legacy: given.Version == 1, intake: model.Ref{Tenant: given.Tenant, Kind: intakeKind, ID: name},
		typeAt: given.Type, routes: map[string][]*route{}, retention: s.retention(given),
	}
	switch t := given.Tenant; {
	case err != nil:
		return d, err
	case t == "" || len(t) > 64 || strings.TrimSpace(t) != t:
		return d, errors.New(`"tenant": write 1 to 64 bytes, without spaces around them`)
	case given.Version != 1 && given.Version != 2:
		return d, errors.New(`"version": write 2, or 1 for the defaults of earlier releases`)
	case min(len(given.Webhook), 1)+min(len(given.Kafka), 1)+min(len(given.Postgres), 1) != 1:
		return d, errors.New(`give exactly one of "webhook", "kafka" and "postgres"`)
	case given.Webhook != nil && given.KeyWindow != 0:
		return d, errors.New(`"key_window" is for topics and tables: the keys of webhooks last for their kind's window (see "writ contract show")`)
	}
	if err := d.open(given, s.cfg.Readers, s.cfg.Secrets); err != nil {
		return d, fmt.Errorf("%q: %w", d.system, err)
	}
	if err := d.checkLocations(d.typeAt); err != nil {
		return d, fmt.Errorf(`"type": %w`, err)
	}
	var routes map[string]json.RawMessage
	if json.Unmarshal(given.Routes, &routes) != nil || len(routes) == 0 {
		return d, errors.New(`"routes" must say what each type of record becomes, such as {"*": {"kind": "account", "command": "Deposit"}}`)
	}
	for _, t := range slices.Sorted(maps.Keys(routes)) {
		if err := d.addRoutes(t, routes[t], given.Key, s.cfg.Registry); err != nil {
			return d, fmt.Errorf("route %q: %w", t, err)
		}
	}
	return d, nil
}

func (s *Sources) retention(given settings) *sourcev1.Retention {
	return &sourcev1.Retention{
		Problems:  durationpb.New(given.ProblemRetention.Or(defaultProblemRetention)),
		Keys:      durationpb.New(given.KeyWindow.Or(defaultKeyWindow)),
		Step:      uint32(s.cfg.Limits.batch()),
		KeepsOpen: s.cfg.Meta().GetActiveFormat() >= format.KeptProblems,
	}
}

func (d *definition) open(given settings, readers Readers, secrets connectors.Secrets) (err error) {
	var reader connectors.Reader
	switch {
	case given.Webhook != nil:
		d.system = "webhook"
		if d.verifier, err = webhook.OpenVerifier(given.Webhook, secrets); err == nil && d.typeAt.text == "" && d.verifier.TypeHeader() != "" {
			err = d.typeAt.UnmarshalText([]byte("header:" + d.verifier.TypeHeader()))
		}
	case given.Kafka != nil:
		d.system = "kafka"
		reader, err = readers.Kafka(given.Kafka, secrets)
	case d.legacy:
		d.system = "postgres"
		reader, err = readers.PostgresByTxid(given.Postgres, secrets)
	default:
		d.system = "postgres"
		reader, err = readers.Postgres(given.Postgres, secrets)
	}
	d.reader, _ = reader.(connectors.Seeker)
	return err
}

func (d *definition) addRoutes(recordType string, text []byte, key []location, registry *model.Registry) error {
	routes, err := parseRoutes(text, registry, d.legacy)
	if err != nil {
		return err
	}
	if recordType != anyType && strings.Contains(recordType, anyType) || strings.TrimSpace(recordType) != recordType { // it would never match
		return errors.New(`write one type exactly, or "*" for all others`)
	}
	for _, r := range routes {
		if r.def.Command(r.Command).Admit(model.Caller{Source: d.intake.ID}) != nil {
			return fmt.Errorf(`"command": %s is private: to let this source send it, declare it with entity.Private(%q)`, r.Command, d.intake.ID)
		}
		if r.Key == nil {
			r.Key = key
		}
		switch {
		case slices.Contains(r.Key, location{}):
			return errors.New(`"idempotency_key": say where it is, such as "/id" or "header:id"`)
		case r.Tombstone && d.system != "kafka":
			return errors.New(`"tombstone": only Kafka has tombstones`)
		case r.Tombstone && slices.ContainsFunc(r.Key, func(l location) bool { return l.part == inBody }):
			return errors.New(`a tombstone has no body, where the source's "idempotency_key" is: set that key in the other routes instead`)
		case d.verifier == nil:
		case r.ID.text == "":
			return errors.New(`"id" is missing: where the entity's id is in the body, such as "/data/customer"`)
		case r.Key == nil && !d.verifier.HasID():
			return errors.New(`these webhooks have no id: give the source an "idempotency_key", or its "webhook" an "id_header"`)
		case !d.legacy && r.def.Command(r.Command).AtLeastOnce && r.Key != nil:
			return fmt.Errorf(`"idempotency_key": %s is declared at least once, so it keeps no keys`, r.Command)
		}
		if err := d.checkLocations(r.locations()...); err != nil {
			return err
		}
	}
	d.routes[recordType] = routes
	return nil
}

// checkLocations returns an error if a location refers to a part that this source's records never have: a
// header of a PostgreSQL row, or the key of a webhook.
func (d *definition) checkLocations(all ...location) error {
	for _, l := range all {
		if d.system == "postgres" && l.part == inHeader {
			return fmt.Errorf("%q: rows have no headers", l)
		}
		if d.system == "webhook" && (l.part == wholeKey || l.part == inKey) {
			return fmt.Errorf("%q: webhooks have no key", l)
		}
	}
	return nil
}

func (d *definition) allRoutes() []*route {
	return slices.Concat(slices.Collect(maps.Values(d.routes))...)
}

func (d *definition) hasNamedRoutes() bool {
	_, others := d.routes[anyType]
	return len(d.routes) > 1 || !others
}

// checkWindows returns an error if a webhook's sender may retry for longer than a destination kind remembers
// idempotency keys (the kind's window). Such a late retry would be executed again.
func (s *Sources) checkWindows(d *definition, contract *nodev1.Contract) error {
	if d.verifier == nil {
		return nil
	}
	// Idempotency keys must be remembered while the webhook's sender may retry, plus the time for which a
	// signature is valid. Anyone who has seen a request can repeat it until its signature expires.
	horizon := time.Duration(d.verifier.RetryHorizon)
	need := horizon + 2*webhook.Tolerance
	for _, r := range d.allRoutes() {
		if window := s.cfg.Window(contract, cmp.Or(s.cfg.Registry.Kind(r.Kind), r.def)); window < max(need, horizon) {
			return fmt.Errorf(`the sender retries for %v, and its signatures hold for some minutes more, but the window of kind %s is %v: a late retry would be executed again; it needs "writ contract set --kind %[2]s=%.0[4]fh"`,
				horizon, r.Kind, window, math.Ceil(need.Hours()))
		}
	}
	return nil
}

// CheckContract returns an error if contract, the cluster's deduplication settings, would forget idempotency
// keys while the sender of one of the webhook sources may still retry.
func (s *Sources) CheckContract(contract *nodev1.Contract, sources map[string]*nodev1.Definition) error {
	state := &nodev1.MetaState{Sources: sources}
	for name, stored := range sources {
		if d, err := s.parse(state, name, s.Declarations().Complete(name, stored.GetJson())); err == nil {
			if err := s.checkWindows(d, contract); err != nil {
				return fmt.Errorf("source %s: %w", name, err)
			}
		}
	}
	return nil
}

// Describe implements definitions.Class.
func (s *Sources) Describe(name, text string, state *nodev1.MetaState) (*nodev1.DefinitionInfo, error) {
	d, err := s.parse(state, name, text)
	if err != nil {
		return nil, err
	}
	info := &nodev1.DefinitionInfo{Type: d.system, Warnings: Misfits(s.cfg.Registry, text)}
	keyed := slices.ContainsFunc(d.allRoutes(), func(r *route) bool { return r.Key != nil })
	if d.verifier != nil {
		info.Target, info.Secrets = "POST /in/"+name, connectors.Names(d.verifier.Secret)
		info.Promise = "once for each id, within the window"
		if keyed {
			info.Promise = "once for each id or idempotency key, within the window"
		}
	} else {
		info.Target, info.Secrets = d.reader.Describe()
		info.Exposure = connectors.ExposureOf(d.reader)
		info.Promise = "once for each record, for ever"
		if keyed {
			info.Promise += fmt.Sprintf("; once for each idempotency key, within %v", d.retention.GetKeys().AsDuration())
		}
	}
	return info, s.checkWindows(d, state.GetContract())
}

// Consequences implements definitions.Class.
func (s *Sources) Consequences(name, old, next string) []string {
	was, _ := s.parse(s.cfg.Meta(), name, old) // a partly parsed definition is enough here
	now, _ := s.parse(s.cfg.Meta(), name, next)
	forget := fmt.Sprintf(`its problems are kept until they expire: "writ sources forget %s --all" deletes them`, name)
	switch {
	case next == "" && was.verifier != nil:
		return []string{"its webhooks will be refused, and their sender will give up in the end", forget}
	case next == "":
		return []string{"what was read is still executed; the position is kept, and a source of this name would go on from there", forget}
	case was.intake != now.intake:
		return []string{"another tenant has its own positions and keys: what was taken already may be executed there, too"}
	}
	// Check the record types of both the old and the new definition. Adding a route for a type can change
	// where its records go, because those records may have matched the catch-all route "*" before.
	for _, t := range slices.AppendSeq(slices.Collect(maps.Keys(was.routes)), maps.Keys(now.routes)) {
		for _, r := range was.routesOf(t) {
			if (was.verifier != nil || r.Key != nil) && !slices.ContainsFunc(now.routesOf(t), r.sameScope) {
				return []string{cmp.Or(map[string]string{"webhook": "a webhook that is retried"}[was.system], "a record that is repeated") +
					" across this change is executed again if it now leads to another entity, command or idempotency key"}
			}
		}
	}
	return nil
}

// ChangesKeys reports whether a change of a source's definition gives the retry of a record another entity or idempotency
// key for the same command, so that it is executed again.
func (s *Sources) ChangesKeys(name, old, next string) bool {
	was, _ := s.parse(s.cfg.Meta(), name, old) // a partly parsed definition is enough here
	now, _ := s.parse(s.cfg.Meta(), name, next)
	for t := range now.routes {
		added := slices.DeleteFunc(slices.Clone(now.routesOf(t)), func(n *route) bool { return slices.ContainsFunc(was.routesOf(t), n.sameScope) })
		for _, r := range was.routesOf(t) {
			replaces := func(n *route) bool { return n.Kind == r.Kind && n.Command == r.Command }
			if (was.verifier != nil || r.Key != nil) && !slices.ContainsFunc(now.routesOf(t), r.sameScope) && slices.ContainsFunc(added, replaces) {
				return true
			}
		}
	}
	return false
}

// sameScope reports whether two routes give a record the same entity, command and idempotency key.
func (r *route) sameScope(other *route) bool {
	return other.Kind == r.Kind && other.Command == r.Command && other.ID == r.ID && slices.Equal(other.Key, r.Key)
}

func (d *definition) routesOf(recordType string) []*route {
	if routes, known := d.routes[recordType]; known {
		return routes
	}
	return d.routes[anyType]
}
