package server

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/actors/apps/definitions"
	"writ/base/model"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// checkTenantsNamed requires sink and source definitions to name their tenant if the caller's token belongs
// to a tenant other than the default. A definition without a tenant serves the default tenant, so it would
// silently miss the caller's events or misroute the caller's commands. The check is waived if the stored
// definition that is being replaced also names no tenant.
func (s *Server) checkTenantsNamed(ctx context.Context, req *nodev1.ChangeDefinitionsRequest) error {
	id, err := s.Keys.Credentials.Authenticate(ctx)
	if err != nil || id.Tenant == auth.DefaultTenant {
		return err
	}
	field, example, stored := "tenants", "[%q]", s.MetaState().GetSinks()
	if req.GetClass() == nodev1.Definition_SOURCE {
		field, example, stored = "tenant", "%q", s.MetaState().GetSources()
	}
	for _, name := range slices.Sorted(maps.Keys(req.GetSet())) {
		if err := definitions.CheckSize(req.GetSet()[name]); err != nil {
			return model.Errorf(model.Invalid, "%s %.64q: %v", definitions.Noun(req.GetClass()), name, err)
		}
		if lacks(req.GetSet()[name], field) && !lacks(stored[name].GetJson(), field) {
			return model.Errorf(model.Invalid, "%s %.64q names no tenant, so it would serve the tenant %q, but your token's tenant is %q: add %q: "+example+" to its definition, or name %q there if you mean that",
				definitions.Noun(req.GetClass()), name, auth.DefaultTenant, id.Tenant, field, id.Tenant, auth.DefaultTenant)
		}
	}
	return nil
}

// lacks reports whether text is a JSON object in which the given field is missing or null.
func lacks(text, field string) bool {
	var fields map[string]json.RawMessage
	if json.Unmarshal([]byte(text), &fields) != nil {
		return false
	}
	for name, value := range fields {
		if strings.EqualFold(name, field) && string(value) != "null" {
			return false
		}
	}
	return true
}

// visibleTo returns the part of a report on Writ's guarantee that the caller may see. Only operators get each
// clause's Evidence and each precondition's Reasons, because these can name nodes, secrets and other tenants'
// sinks.
func visibleTo(id auth.Identity, g *writv1.Guarantee) *writv1.Guarantee {
	// Return the whole report to an operator. If the operator lacks the permission View, the gateway redacts
	// it afterwards.
	if id.IsOperator() {
		return g
	}
	g = proto.CloneOf(g)
	g.Nodes, g.Silent, g.Problems = nil, nil, nil
	for _, c := range g.GetClauses() {
		c.Evidence = nil
	}
	for _, pre := range g.GetPreconditions() {
		pre.Reasons = nil
	}
	maps.DeleteFunc(g.GetContract().GetWindowByKind(), func(kind string, _ *durationpb.Duration) bool { return !id.MayKind(kind) })
	return g
}
