package gateway

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"writ/actors/entity"
)

// TenantLimits bound one tenant's load on each node. Zero is no limit.
type TenantLimits struct {
	// Rate is in calls per second.
	Rate int `json:"rate"`
	// InFlight is the number of calls in progress.
	InFlight int `json:"in_flight"`
	// Streams is the number of open change streams.
	Streams int `json:"streams"`
}

func (l TenantLimits) check() error {
	const maximum = 1_000_000_000
	if l == (TenantLimits{}) || min(l.Rate, l.InFlight, l.Streams) < 0 || max(l.Rate, l.InFlight, l.Streams) > maximum {
		return errors.New(`"limits" must set "rate", "in_flight" or "streams" to a positive whole number, at most 1000000000`)
	}
	return nil
}

// setLimits gives an entry's limits to every tenant that its token acts for.
func (t *tokenTable) setLimits(id Identity, limits TenantLimits) error {
	for _, tenant := range append([]string{id.Tenant}, id.Tenants...) {
		if earlier, set := t.limits[tenant]; set && earlier != limits {
			return fmt.Errorf(`an earlier entry gives the tenant %q other "limits": they apply to a tenant with all its tokens, so state them once`, tenant)
		}
		t.limits[tenant] = limits
	}
	return nil
}

func (t *tokenTable) limitsOf(tenant string) TenantLimits {
	if limits, own := t.limits[tenant]; own {
		return limits
	}
	return t.limits[allTenants]
}

// fairShare is how much a tenant may hold of a resource, as a multiple of what is still free.
// This is the dynamic threshold by which network switches share their buffers: a tenant alone
// gets three quarters, greedy tenants converge on equal parts, and some is always left for
// a newcomer. It needs no list of active tenants.
const fairShare = 3

func overShare[N int | int64](held, free N, factor float64) bool {
	return held > 0 && float64(held) >= factor*float64(free)
}

func errShare(limit string, maximum int64, tenant, what string) error {
	return entity.Overload(limit, maximum, "tenant %q has used up its fair share of the %s on this node", tenant, what).With("share", "tenant")
}

// shared reports whether a tenant must leave capacity for others. A node's only tenant
// may use all of it. Without a token table that is the default tenant, until another one calls.
func (c *Credentials) shared(tenant string) bool {
	if table := c.table.Load(); table != nil {
		return tenant != table.onlyTenant
	}
	if tenant != DefaultTenant && !c.otherTenantSeen.Load() {
		c.otherTenantSeen.Store(true)
	}
	return c.otherTenantSeen.Load()
}

// LookAlikes lists the tenants that differ from another one only in case, punctuation or
// the form of their letters. They share no entity, which is seldom meant; but each may
// have data, so they cannot be refused.
func (c *Credentials) LookAlikes() (tenants []string) {
	table := c.table.Load()
	if table == nil {
		return nil
	}
	seen := map[string]string{}
	for _, id := range table.byHash {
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
