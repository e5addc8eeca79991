package auth

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// TenantLimits bound one tenant's load on each node. A zero value means no limit.
type TenantLimits struct {
	// Rate is in calls per second.
	Rate int
	// InFlight is the number of calls in progress.
	InFlight int
	// Streams is the number of open change streams.
	Streams int
}

// parseLimits reads the "limits" of an entry in the token table. It accepts a whole number in any of JSON's
// notations, because tools that generate the table may write 500 as 500.0.
func parseLimits(fields map[string]json.RawMessage) (*TenantLimits, error) {
	const maximum = 1_000_000_000
	limits := new(TenantLimits)
	targets := map[string]*int{"rate": &limits.Rate, "in_flight": &limits.InFlight, "streams": &limits.Streams}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		// Ignore case, as encoding/json does for the entry's other fields.
		target := targets[strings.ToLower(name)]
		if target == nil {
			return nil, errors.New(`"limits" has an unknown field: it takes "rate", "in_flight" and "streams"`)
		}
		var n float64
		if json.Unmarshal(fields[name], &n) != nil || n < 0 || n > maximum || n != math.Trunc(n) {
			return nil, fmt.Errorf(`%q in "limits" must be a positive whole number without quotation marks, at most %d`, name, maximum)
		}
		*target = int(n)
	}
	if *limits == (TenantLimits{}) {
		return nil, errors.New(`"limits" must set "rate", "in_flight" or "streams" to a positive whole number`)
	}
	return limits, nil
}

// limitTable holds limits by tenant. The entry allTenants is the default.
type limitTable map[string]TenantLimits

// set applies the limits of one entry, which may be nil, to every tenant that the entry acts for.
func (t limitTable) set(id Identity, limits *TenantLimits) error {
	if limits == nil {
		return nil
	}
	for _, tenant := range append([]string{id.Tenant}, id.Tenants...) {
		if earlier, set := t[tenant]; set && earlier != *limits {
			return fmt.Errorf(`an earlier entry gives the tenant %q other "limits": they apply to a tenant with all its tokens, so state them once`, tenant)
		}
		t[tenant] = *limits
	}
	return nil
}

// checkAgainst returns an error if the issuers' rules give a tenant other limits than the token table.
func (t limitTable) checkAgainst(rules limitTable) error {
	for _, tenant := range slices.Sorted(maps.Keys(rules)) {
		if own, set := t[tenant]; set && own != rules[tenant] {
			return fmt.Errorf(`the token table and the issuers file give the tenant %q different "limits": state them once`, tenant)
		}
	}
	return nil
}

// lines returns the limits as texts for a hash.
func (t limitTable) lines() (lines []string) {
	for tenant, limits := range t {
		lines = append(lines, fmt.Sprintf("%q %v", tenant, limits))
	}
	return lines
}

// Shared reports whether a tenant shares the node with other tenants, and must therefore leave capacity for
// them. Without a token table, the default tenant counts as the only tenant until another one makes a call.
func (c *Credentials) Shared(tenant string) bool {
	if p := c.policy.Load(); p != nil {
		return tenant != p.onlyTenant
	}
	if tenant != DefaultTenant && !c.otherTenantSeen.Load() {
		c.otherTenantSeen.Store(true)
	}
	return c.otherTenantSeen.Load()
}

// LookAlikes returns the tenants whose names differ from another tenant's only in case, punctuation or
// Unicode form. Such a name is probably a typo, and it selects a separate tenant with separate entities. The
// token table is still accepted, because both tenants may already have data.
func (c *Credentials) LookAlikes() (tenants []string) {
	p := c.policy.Load()
	if p == nil {
		return nil
	}
	seen := map[string]string{}
	for _, id := range p.grants {
		plain := strings.Map(func(r rune) rune {
			if unicode.IsLetter(r) || unicode.IsDigit(r) {
				return unicode.ToLower(r)
			}
			return -1
		}, norm.NFKC.String(id.Tenant))
		if other, ok := seen[plain]; ok && other != id.Tenant {
			tenants = append(tenants, other, id.Tenant)
		}
		seen[plain] = id.Tenant
	}
	slices.Sort(tenants)
	return slices.Compact(tenants)
}

// TenantLimits returns the limits that the token table or an issuer's rule sets for a tenant.
func (c *Credentials) TenantLimits(tenant string) TenantLimits {
	p := c.policy.Load()
	if p == nil {
		return TenantLimits{}
	}
	if limits, own := p.limits[tenant]; own {
		return limits
	}
	return p.limits[allTenants]
}

// HasWriter reports whether a valid token or an issuer's rule that may write belongs to a tenant. Without a token
// table, anybody may.
func (c *Credentials) HasWriter(tenant string) bool {
	p := c.policy.Load()
	if p == nil {
		return true
	}
	for _, id := range p.grants {
		if id.own == tenant && id.May(Write) && !c.expired(id) {
			return true
		}
	}
	return false
}
