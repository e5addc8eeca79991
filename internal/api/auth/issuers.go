package auth

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"writ/internal/api/oidc"
	"writ/internal/base/util/userjson"
)

// issuerTable is the content of the issuers file. Its zero value has no issuers.
type issuerTable struct {
	list   []*issuer
	limits limitTable
	hash   []byte // covers what the issuers' tokens are allowed; nodes use it to compare their files
}

// issuer is an identity provider whose tokens the node accepts.
type issuer struct {
	name, audience string
	source         oidc.Source
	rules          []rule
	keys           *oidc.KeySet
}

// rule grants an identity, still without a name, to the tokens that meet its conditions.
type rule struct {
	when   oidc.Conditions
	grants Identity
}

// issuerName excludes the colon, so that ISSUER:SUBJECT is unambiguous.
var issuerName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,31}$`)

// parseIssuers reads the issuers file. Relative paths in it start at dir.
func parseIssuers(data []byte, dir string) (issuerTable, error) {
	t := issuerTable{limits: limitTable{}}
	data, err := userjson.List(data)
	if err != nil {
		return t, err
	}
	if name := userjson.Twice(data); name != "" {
		return t, fmt.Errorf("%.32q occurs twice in one object: remove one", name)
	}
	var entries []json.RawMessage
	if err := json.Unmarshal(data, &entries); err != nil {
		return t, err
	}
	for i, entry := range entries {
		if err := t.add(entry, dir); err != nil {
			return t, fmt.Errorf("issuer %d: %w", i+1, err)
		}
	}
	t.summarize()
	return t, nil
}

func (t *issuerTable) add(text []byte, dir string) error {
	var entry struct {
		Name      string                       `json:"name"`
		Issuer    string                       `json:"issuer"`
		Audience  string                       `json:"audience"`
		CAFile    string                       `json:"ca_file"`
		TokenFile string                       `json:"token_file"`
		Rules     []map[string]json.RawMessage `json:"rules"`
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	switch err := dec.Decode(&entry); {
	case err != nil:
		return errors.New(`it must be an object with the strings "name", "issuer" and "audience", the list of objects "rules", and optionally the paths "ca_file" and "token_file"`)
	case !issuerName.MatchString(entry.Name):
		return errors.New(`"name" must be 1 to 32 letters, digits, '.', '_' or '-', and begin with a letter or digit`)
	case entry.Audience == "" || strings.TrimSpace(entry.Audience) != entry.Audience:
		return errors.New(`"audience" must be the value that tokens for Writ have in their claim "aud", without spaces around it`)
	case len(entry.Rules) == 0:
		return errors.New(`"rules" must have at least one rule, such as {"when": {"groups": "sre"}, "tenant": "ops", "may": ["operate"]}`)
	case slices.ContainsFunc(t.list, func(i *issuer) bool { return strings.EqualFold(i.name, entry.Name) || i.source.Issuer == entry.Issuer }):
		return errors.New(`an earlier entry has the same "name" or "issuer": put all rules of an issuer into one entry`)
	}
	from := &issuer{name: entry.Name, audience: entry.Audience}
	from.source = oidc.Source{Issuer: entry.Issuer, CAFile: resolve(dir, entry.CAFile), TokenFile: resolve(dir, entry.TokenFile)}
	if err := from.source.Check(); err != nil {
		return err
	}
	for i, fields := range entry.Rules {
		r, err := parseRule(fields, t.limits)
		if err != nil {
			return fmt.Errorf("rule %d: %w", i+1, err)
		}
		from.rules = append(from.rules, r)
	}
	t.list = append(t.list, from)
	return nil
}

func resolve(dir, path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// parseRule reads a rule, and adds its limits to the given ones. Apart from "when", a rule is like an entry of the
// token table.
func parseRule(fields map[string]json.RawMessage, limits limitTable) (r rule, err error) {
	if r.when, err = oidc.ParseConditions(fields["when"]); err != nil {
		return r, fmt.Errorf(`"when": %w`, err)
	}
	delete(fields, "when")
	known := []string{"tenant", "may", "admin", "kinds", "tenants", "limits"}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains(known, name) {
			return r, fmt.Errorf(`a rule cannot have %.16q: besides "when", its fields are %q`, name, known)
		}
	}
	entry, err := json.Marshal(fields)
	if err != nil {
		return r, err
	}
	id, own, err := parseIdentity(entry)
	if err != nil {
		return r, err
	}
	r.grants = id
	return r, limits.set(id, own)
}

// summarize computes the hash. It leaves out the paths of files, which may differ between nodes.
func (t *issuerTable) summarize() {
	lines := t.limits.lines()
	for _, from := range t.list {
		for i, r := range from.rules {
			lines = append(lines, fmt.Sprintf("%q %q %q %d %v %s", from.name, from.source.Issuer, from.audience, i, r.when, r.grants.access()))
		}
	}
	if len(lines) > 0 {
		slices.Sort(lines)
		sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
		t.hash = sum[:]
	}
}

// find returns the issuer with the given URL, or nil.
func (t issuerTable) find(url string) *issuer {
	for _, from := range t.list {
		if from.source.Issuer == url {
			return from
		}
	}
	return nil
}

// grant returns the identity that the first matching rule gives to a verified token. If no rule matches, the identity
// has only a name, and the error says why the first few have failed.
func (from *issuer) grant(token *oidc.Token) (Identity, error) {
	const maxExplained = 10
	name := from.name + ":" + token.Subject
	var reasons []string
	for i, r := range from.rules {
		err := r.when.Check(token.Claims)
		if err == nil {
			id := r.grants
			id.Name, id.rule, id.expires = name, i+1, token.Validity.End()
			return id, nil
		}
		if i < maxExplained {
			reasons = append(reasons, fmt.Sprintf("rule %d: %v", i+1, err))
		}
	}
	return Identity{Name: name}, fmt.Errorf("no rule in the issuers file matches the token of %q: %s", name, strings.Join(reasons, "; "))
}
