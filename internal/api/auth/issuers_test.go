package auth

import (
	"bytes"
	"strings"
	"testing"
)

const goodIssuers = `[{"name": "corp", "issuer": "https://login.example.com", "audience": "writ",
	"rules": [{"when": {"groups": "sre"}, "tenant": "ops", "may": ["operate"]}]}]`

// badIssuers has edits of goodIssuers, each with a part of its error.
var badIssuers = []struct{ old, replacement, says string }{
	{`"corp"`, `"a:b"`, `"name"`},
	{`https://login`, `http://login`, "https://"},
	{`https://login.example.com`, `http://LOCALHOST`, "https://"},
	{`https://login`, `https://user:password@login`, "without a password"},
	{`.com"`, `.com?realm=a"`, "without a query"},
	{`"writ"`, `""`, `"audience"`},
	{`"writ"`, `[]`, `"audience"`},
	{`"writ"`, `null`, `"audience"`},
	{`"writ"`, `["writ", " console"]`, `"audience"`},
	{`"writ"`, `"writ", "audience_claim": "azp"`, `"audience_claim"`},
	{`"writ"`, `"writ", "name_claim": "oid "`, `"name_claim"`},
	{`"audience"`, `"audiences"`, "must be an object"},
	{`"when": {"groups": "sre"}, `, ``, "at least one condition"},
	{`{"groups": "sre"}`, `{}`, "at least one condition"},
	{`"sre"`, `{}`, "has no condition"},
	{`"sre"`, `null`, "one string, number or boolean"},
	{`"sre"`, `["sre"]`, "one string, number or boolean"},
	{`"sre"`, `""`, "empty string"},
	{`"sre"`, `"sre", "groups": "dev"`, "duplicate object member name"},
	{`"tenant": "ops"`, `"tenant": "ops", "name": "x"`, `cannot have "name"`},
	{`"tenant": "ops"`, `"tenant": "ops", "expires": "2031-01-31T00:00:00Z"`, `cannot have "expires"`},
	{`"tenant": "ops"`, `"tenant": ""`, "the tenant must be"},
	{`"operate"`, `"fly"`, "no permission"},
}

func TestBadIssuersFiles(t *testing.T) {
	t.Parallel()
	_, err := parseIssuers([]byte(goodIssuers), "")
	must(t, err)
	for _, bad := range badIssuers {
		file := strings.Replace(goodIssuers, bad.old, bad.replacement, 1)
		if _, err := parseIssuers([]byte(file), ""); err == nil || !strings.Contains(err.Error(), bad.says) {
			t.Errorf("%s: got %v, want %q", file, err, bad.says)
		}
	}
}

func FuzzIssuersFile(f *testing.F) {
	f.Add(goodIssuers)
	for _, bad := range badIssuers {
		f.Add(strings.Replace(goodIssuers, bad.old, bad.replacement, 1))
	}
	f.Fuzz(func(t *testing.T, file string) {
		if strings.Contains(strings.ToLower(file), "_file") {
			return // it could name any file of this machine
		}
		table, err := parseIssuers([]byte(file), "")
		if err != nil {
			return
		}
		if again, _ := parseIssuers([]byte(file), ""); !bytes.Equal(again.hash, table.hash) {
			t.Error("the same file has two hashes")
		}
		for _, from := range table.list {
			for _, r := range from.rules {
				if r.when.Check(nil) == nil || r.grants.Tenant == "" || len(from.audiences) == 0 {
					t.Errorf("a rule lacks a condition, a tenant or an audience: %+v", r)
				}
			}
		}
	})
}
