package auth

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

var errNoTokenTable = errors.New("issuers need a token table as well, so that an operator can get in while an issuer is down")

// policy is the token table together with the issuers. It never changes. A new one replaces it when either of them
// changes, or an issuer's keys do.
type policy struct {
	version  uint64 // counts from 1
	replaced chan struct{}
	tokens   *tokenTable
	issuers  issuerTable

	grants []Identity // what the static tokens and the issuers' rules allow
	limits limitTable
	// onlyTenant is the one tenant that all tokens act for, or "" if there are several.
	onlyTenant string
}

// publish replaces the policy. The caller must hold c.changing.
func (c *Credentials) publish(tokens *tokenTable, issuers issuerTable) {
	p := &policy{version: 1, replaced: make(chan struct{}), tokens: tokens, issuers: issuers, limits: limitTable{}}
	p.grants = slices.Collect(maps.Values(tokens.byHash))
	for _, from := range issuers.list {
		for _, r := range from.rules {
			p.grants = append(p.grants, r.grants)
		}
	}
	p.onlyTenant = onlyTenant(p.grants)
	maps.Copy(p.limits, issuers.limits)
	maps.Copy(p.limits, tokens.limits)
	if old := c.policy.Load(); old != nil {
		p.version = old.version + 1
		defer close(old.replaced)
	}
	c.policy.Store(p)
}

func onlyTenant(grants []Identity) string {
	first := grants[0].Tenant
	for _, id := range grants {
		if id.Tenant != first || !every(id.Tenants, func(tenant string) bool { return tenant == first }) {
			return ""
		}
	}
	return first
}

// access returns a text that is equal for identities that allow the same.
func (id Identity) access() string {
	permissions := id.Permissions
	// An "admin" token gains each new permission. List a fixed set, so that nodes of all versions compute the same
	// hash for the same token table.
	if id.admin {
		permissions = permissions[:slices.Index(permissions, ManageBackups)+1]
	}
	return fmt.Sprintf("%q %q %q %q", id.Tenant, permissions, id.Kinds, id.Tenants)
}
