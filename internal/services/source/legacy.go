package source

import (
	"context"
	"slices"
	"time"

	sourcev1 "writ/proto/writ/source/v1"
)

// A source's definition has a field "version", which selects the defaults of its settings. A definition that
// was created before format 4 counts as version 1, until an operator adds "version": 2 to it.

// legacyRisks returns a warning for each way in which this source can lose or misroute a record because its
// definition has "version" 1 and so uses that version's defaults.
func (d *definition) legacyRisks() (risks []string) {
	if !d.legacy {
		return nil
	}
	some := func(is func(*route) bool) bool { return slices.ContainsFunc(d.allRoutes(), is) }
	_, others := d.routes[anyType]
	_, untyped := d.routes[""]
	for _, risk := range []struct {
		applies bool
		text    string
	}{
		{d.system == "postgres", "rows written under one row lock may arrive out of commit order"},
		{others && !untyped && d.hasNamedRoutes(), `a record without a type takes the route "*"`},
		{some(func(r *route) bool { return r.ID.text == "" }), "a structured or binary key becomes an entity id"},
		{d.system == "kafka" && some(func(r *route) bool { return r.Key == nil }), "an event that a Writ sink wrote twice is executed twice"},
		{some(func(r *route) bool { return len(r.Fields.each) > len(r.Optional) }), "a null field makes a record unreadable"},
		{some(func(r *route) bool { return r.Fields.each == nil && r.Unknown == "reject" }), "a field that the sender adds makes a record unreadable"},
	} {
		if risk.applies {
			risks = append(risks, risk.text)
		}
	}
	return risks
}

// releaseAfterRollback lists a webhook that is held long after its timer. A node of 0.11.0 has fired that timer without
// releasing the webhook, and may have executed it since.
func (s *Sources) releaseAfterRollback(ctx context.Context, d *definition, held *sourcev1.Problem, quiet time.Duration) {
	if quiet > 2*holdTime {
		held.OutcomeUnknown = new(true)
		_ = s.submit(ctx, d.intake, listing(d.retention, held), nil) // the next attempt tries again
	}
}
