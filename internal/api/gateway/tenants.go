package gateway

import (
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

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
