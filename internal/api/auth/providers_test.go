package auth

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/api/oidc"
	idp "writ/test/helpers/issuer"
	"writ/test/helpers/virtual"
)

// Nodes of both versions compare this hash during an upgrade.
func TestIssuersFileKeepsTheHashOfVersion012(t *testing.T) {
	t.Parallel()
	const want = "53520f946d73d492c95217aad458a1e1b3c2be1b453618527e7ac3a7e988a825"
	hash := func(old, replacement string) string {
		table, err := parseIssuers([]byte(strings.Replace(goodIssuers, old, replacement, 1)), "")
		must(t, err)
		return hex.EncodeToString(table.hash)
	}
	if plain, listed := hash("", ""), hash(`"writ"`, `["writ"]`); plain != want || listed != want {
		t.Errorf("got %s and %s, want %s", plain, listed, want)
	}
	for _, replacement := range []string{`["writ", "console"]`, `"writ", "audience_claim": "client_id"`, `"writ", "name_claim": "oid"`} {
		if hash(`"writ"`, replacement) == want {
			t.Errorf("%s does not change the hash", replacement)
		}
	}
}

func TestScopesMatchOnlyIfNothingElseDoes(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(
			`{"when": {"scope": "write"}, "tenant": "a"}`, `{"when": {"scp": "write", "level": 3}, "tenant": "b"}`,
			`{"when": {"groups": "admins"}, "tenant": "c"}`, `{"when": {"scope": "read write"}, "tenant": "d"}`,
			`{"when": {"app": {"scope": "write"}}, "tenant": "e"}`))
		for text, rule := range map[string]int{
			`{"scope": "write"}`:                          1,
			`{"scope": "openid write"}`:                   1,
			`{"scope": "openid write:own"}`:               0,
			`{"scope": ["openid write"]}`:                 0,
			`{"scp": "openid write", "level": 3}`:         2,
			`{"scp": "openid write"}`:                     0,
			`{"scope": "write read", "groups": "admins"}`: 3,
			`{"groups": "former admins"}`:                 0,
			`{"scope": "read write"}`:                     4,
			`{"app": {"scope": "read write"}}`:            0,
		} {
			var claims idp.Claims
			must(t, json.Unmarshal([]byte(text), &claims))
			if id, err := c.Bearer(bearing(t.Context(), provider.Token("alice", time.Hour, claims))); id.Rule() != rule {
				t.Errorf("%s: rule %d, %v; want rule %d", text, id.Rule(), err, rule)
			}
		}
	})
}

func TestAudiences(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		with := func(audience string) *Credentials {
			return trusting(t, strings.Replace(provider.File(aliceRule), `"writ"`, audience, 1))
		}
		token := func(audience, client any) string {
			return provider.Token("alice", time.Hour, idp.Claims{"aud": audience, "client_id": client})
		}
		plain, cognito := with(`["shop", "console"]`), with(`["shop", "console"], "audience_claim": "client_id"`)
		for _, c := range []*Credentials{plain, cognito} {
			expect(t, c, "the first", token("shop", nil), "", "")
			expect(t, c, "the second", token([]string{"wiki", "console"}, nil), "", "")
			expect(t, c, "for another service", token("wiki", "shop"), model.Unauthenticated, `must include "console" or "shop"`)
			expect(t, c, "for nobody", token([]string{}, "shop"), model.Unauthenticated, "audience")
			expect(t, c, "neither claim", token(nil, nil), model.Unauthenticated, `"aud"`)
		}
		expect(t, plain, "only a client", token(nil, "shop"), model.Unauthenticated, `"aud"`)
		expect(t, cognito, "only a client", token(nil, "shop"), "", "")
		expect(t, cognito, "another client", token(nil, "wiki"), model.Unauthenticated, "audience")
	})
}

func TestKeyIsNotDroppedForItsCertificate(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		key, err := json.Marshal(provider.Key().Public())
		must(t, err)
		provider.Replace(idp.KeysPath, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"keys": [{"x5c": ["AAAA"], "x5t": "!", "x5t#S256": "AA", "x5u": ":", %s, {"kid": "e", "use": "enc"}, {"kid": "new", "kty": "AKP"}]}`, key[1:])
		})
		c := trusting(t, provider.File(aliceRule))
		expect(t, c, "token", provider.Token("alice", time.Hour, nil), "", "")
		issuers, _ := c.Issuers()
		if skipped := issuers[0].Skipped; len(skipped) != 2 || !skipped[0].Expected() || skipped[1].Expected() {
			t.Errorf("skipped %v", skipped)
		}
		unusable := idp.NewKey(jose.ES256)
		unusable.ID = "new"
		token := unusable.Sign(provider.Claims("alice", time.Hour, nil))
		_, _ = c.Peek(bearing(t.Context(), token)) // only a fetch after its arrival makes its key a reason to refuse
		syncutil.Sleep(t.Context(), oidc.RefreshInterval+time.Second)
		expect(t, c, "skipped key", token, model.Unauthenticated, `skips "new", because it is not a well-formed`)
	})
}

// The test only parses files, so it contacts no issuer.
func TestRulesThatAdmitStrangers(t *testing.T) {
	t.Parallel()
	const github, gitlab, google = "https://token.actions.githubusercontent.com", "https://gitlab.com", "https://accounts.google.com"
	for _, test := range []struct {
		issuer, when string
		wide         bool
	}{
		{"https://login.example.com", `{"aud": "writ"}`, true},
		{"https://login.example.com", `{"aud": "writ", "iss": "https://login.example.com"}`, true},
		{"https://login.example.com", `{"aud": "writ", "ref": "refs/heads/main"}`, false},
		{github, `{"ref": "refs/heads/main", "environment": "production"}`, true},
		{github + "/", `{"actor": "alice"}`, true},
		{github, `{"repository_id": "74", "ref": "refs/heads/main"}`, false},
		{github, `{"repository_owner": "acme"}`, false},
		{github, `{"sub": "repo:acme/shop:ref:refs/heads/main"}`, false},
		{github + "/acme", `{"environment": "production"}`, false},
		{gitlab, `{"ref_protected": "true"}`, true},
		{gitlab, `{"project_path": "acme/shop"}`, false},
		{"https://gitlab.example.com", `{"ref_protected": "true"}`, false},
		{google, `{"email_verified": true}`, true},
		{google, `{"email": "alice@example.com"}`, false},
		{google, `{"hd": "example.com"}`, false},
		{google, `{"google": {"compute_engine": {"project_id": "shop"}}}`, false},
	} {
		file := fmt.Sprintf(`[{"name": "a", "issuer": %q, "audience": "writ", "rules": [{"when": %s, "tenant": "a"}]}]`, test.issuer, test.when)
		if _, err := parseIssuers([]byte(file), ""); (err != nil) != test.wide {
			t.Errorf("%s at %s: %v", test.when, test.issuer, err)
		}
	}
}
