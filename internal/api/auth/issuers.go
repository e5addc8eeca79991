package auth

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"writ/base/textutil"
	"writ/internal/api/oidc"
)

// issuerTable is the content of the issuers file. Its zero value has no issuers.
type issuerTable struct {
	list   []*issuer
	limits limitTable
	hash   []byte // covers what the issuers' tokens are allowed; nodes use it to compare their files
}

// issuer is an identity provider whose tokens the node accepts.
type issuer struct {
	name      string
	audiences []string // sorted
	// audienceClaim takes the place of "aud" in a token that lacks it. nameClaim takes that of "sub" in the audit log.
	// Both are optional.
	audienceClaim, nameClaim string
	source                   oidc.Source
	rules                    []rule
	keys                     *oidc.KeySet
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
	data, err := textutil.JSONList(data)
	if err != nil {
		return t, err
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
		Name          string                       `json:"name"`
		Issuer        string                       `json:"issuer"`
		Audience      audiences                    `json:"audience"`
		AudienceClaim string                       `json:"audience_claim"`
		NameClaim     string                       `json:"name_claim"`
		CAFile        string                       `json:"ca_file"`
		TokenFile     string                       `json:"token_file"`
		Rules         []map[string]json.RawMessage `json:"rules"`
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	switch err := dec.Decode(&entry); {
	case err != nil:
		return errors.New(`it must be an object with the strings "name", "issuer" and "audience", the list of objects "rules", ` +
			`and optionally the strings "audience_claim", "name_claim", "ca_file" and "token_file"`)
	case !issuerName.MatchString(entry.Name):
		return errors.New(`"name" must be 1 to 32 letters, digits, '.', '_' or '-', and begin with a letter or digit`)
	case len(entry.Audience) == 0 || slices.Contains(entry.Audience, "") || slices.ContainsFunc(entry.Audience, isPadded):
		return errors.New(`"audience" must be the value that tokens for Writ have in their claim "aud", or a list of such values, without spaces around them`)
	case entry.AudienceClaim != "" && entry.AudienceClaim != "client_id":
		return errors.New(`"audience_claim" can only be "client_id", for an issuer whose access tokens lack the claim "aud"`)
	case isPadded(entry.NameClaim):
		return errors.New(`"name_claim" must name a claim, such as "email", without spaces around it`)
	case entry.Rules == nil:
		return errors.New(`"rules" must list rules, such as {"when": {"groups": "sre"}, "tenant": "ops", "may": ["operate"]}, or be [] to admit nobody`)
	case slices.ContainsFunc(t.list, func(i *issuer) bool { return strings.EqualFold(i.name, entry.Name) || i.source.Issuer == entry.Issuer }):
		return errors.New(`an earlier entry has the same "name" or "issuer": put all rules of an issuer into one entry`)
	}
	from := &issuer{name: entry.Name, audienceClaim: entry.AudienceClaim, nameClaim: entry.NameClaim}
	from.audiences = slices.Compact(slices.Sorted(slices.Values(entry.Audience)))
	from.source = oidc.Source{Issuer: entry.Issuer, CAFile: resolve(dir, entry.CAFile), TokenFile: resolve(dir, entry.TokenFile)}
	if err := from.source.CheckURL(); err != nil {
		return err
	}
	for i, fields := range entry.Rules {
		r, err := parseRule(fields, t.limits)
		if err == nil {
			err = r.when.CheckStrangers(entry.Issuer)
		}
		if err != nil {
			return fmt.Errorf("rule %d: %w", i+1, err)
		}
		from.rules = append(from.rules, r)
	}
	t.list = append(t.list, from)
	return nil
}

// audiences is a list of strings, which a file may also give as one string.
type audiences []string

// UnmarshalJSON implements json.Unmarshaler.
func (a *audiences) UnmarshalJSON(text []byte) error {
	var one string
	if json.Unmarshal(text, &one) == nil {
		*a = audiences{one}
		return nil
	}
	return json.Unmarshal(text, (*[]string)(a))
}

func isPadded(text string) bool { return strings.TrimSpace(text) != text }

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
			lines = append(lines, fmt.Sprintf("%s %d %v %s", from.settings(), i, r.when, r.grants.access()))
		}
	}
	if len(lines) > 0 {
		slices.Sort(lines)
		sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
		t.hash = sum[:]
	}
}

// settings returns a text for the hash. The text of an entry must not differ between versions.
func (from *issuer) settings() string {
	parts := append([]string{from.name, from.source.Issuer}, from.audiences...)
	for i, part := range parts {
		parts[i] = strconv.Quote(part)
	}
	if from.audienceClaim != "" || from.nameClaim != "" {
		parts = append(parts, fmt.Sprintf("claims %q %q", from.audienceClaim, from.nameClaim))
	}
	return strings.Join(parts, " ")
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

// checkAudience returns an error unless a token is meant for this cluster.
func (from *issuer) checkAudience(token *oidc.Token) error {
	stated := token.Audience
	if substitute, ok := token.Claims[from.audienceClaim].(string); ok && stated == nil && from.audienceClaim != "" {
		stated = []string{substitute}
	}
	switch {
	case stated == nil:
		return errors.New(`its claim "aud" must name the audience, as a string or a list of strings`)
	case !slices.ContainsFunc(stated, func(audience string) bool { return slices.Contains(from.audiences, audience) }):
		return fmt.Errorf(`its audience is %.100q, but must include "%s"`, strings.Join(stated, ", "), strings.Join(from.audiences, `" or "`))
	}
	return nil
}

// grant returns the identity that the first matching rule gives to a verified token. If no rule matches, the identity
// has only a name, and the error says why.
func (from *issuer) grant(token *oidc.Token) (Identity, error) {
	name := from.name + ":" + token.Name(cmp.Or(from.nameClaim, "sub"))
	// Single scopes come second, so that they take no token away from a later rule that matches it as it is.
	i, err := from.match(token.Claims)
	if err != nil {
		i, err = from.match(token.Claims.WithSplitScopes())
	}
	if err != nil {
		return Identity{Name: name}, fmt.Errorf("no rule in the issuers file matches the token of %q: %w", name, err)
	}
	id := from.rules[i].grants
	id.Name, id.subject = name, from.name+":"+token.Subject
	id.rule, id.expires = i+1, token.Validity.End()
	return id, nil
}

// match returns the index of the first rule that the claims meet, or why the first few have failed.
func (from *issuer) match(claims oidc.Claims) (int, error) {
	const maxExplained = 10
	var reasons []string
	for i, r := range from.rules {
		err := r.when.Check(claims)
		if err == nil {
			return i, nil
		}
		if i < maxExplained {
			reasons = append(reasons, fmt.Sprintf("rule %d: %v", i+1, err))
		}
	}
	return 0, errors.New(cmp.Or(strings.Join(reasons, "; "), "its issuer has no rules"))
}
