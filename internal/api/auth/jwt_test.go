package auth

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/api/oidc"
	idp "writ/test/helpers/issuer"
	"writ/test/helpers/virtual"
)

const aliceRule = `{"when": {"sub": "alice"}, "tenant": "shop"}`

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// trusting returns credentials that have tried once to fetch the keys of an issuers file. It needs virtual time.
func trusting(t *testing.T, file string) *Credentials {
	t.Helper()
	c, dir := mustParse(t, `{"static.token.with-dots": "shop"}`), t.TempDir()
	must(t, c.UseIssuers([]byte(file), IssuerOptions{Dir: dir, KeyDir: dir, Logger: slog.New(slog.DiscardHandler)}))
	t.Cleanup(start(t.Context(), func(ctx context.Context) { c.RefreshKeys(ctx, dir) }))
	syncutil.Sleep(t.Context(), time.Second)
	return c
}

// expect checks the answer to a token. An empty reason means that it is accepted.
func expect(t *testing.T, c *Credentials, what, token string, reason model.Reason, says string) {
	t.Helper()
	_, err := c.Bearer(bearing(t.Context(), token))
	if err == nil {
		if reason != "" {
			t.Errorf("%s: accepted", what)
		}
		return
	}
	if model.ReasonOf(err) != reason || !strings.Contains(err.Error(), says) {
		t.Errorf("%s: got %v, want %q with %q", what, err, reason, says)
	}
	for part := range strings.SplitSeq(token, ".") {
		if len(part) > 16 && strings.Contains(err.Error(), part[:16]) {
			t.Errorf("%s: the error quotes the token: %v", what, err)
		}
	}
}

func encode(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }

// The names begin with the section of RFC 8725 that demands the refusal.
func TestBadTokens(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider, other := idp.Start(t, idp.Options{Algorithm: jose.RS256}), idp.Start(t, idp.Options{})
		key, stranger := provider.Key(), idp.NewKey(jose.ES256)
		small, err := rsa.GenerateKey(rand.Reader, 1024)
		must(t, err)
		weak := idp.Key{ID: "weak", Algorithm: jose.RS256, Private: small}
		secret := []byte(strings.Repeat("k", 32))
		provider.Replace(idp.KeysPath, func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{
				key.Public(), weak.Public(),
				{KeyID: "pinned", Key: key.Private.Public(), Algorithm: "PS256"},
				{KeyID: "encrypts", Key: key.Private.Public(), Use: "enc"},
				{KeyID: "leaked", Key: key.Private},
				{KeyID: "shared", Key: secret},
			}})
		})
		// The third issuer publishes the stranger's key, but is not in the file.
		outsider := idp.Start(t, idp.Options{})
		outsider.Publish(stranger)
		outsider.Replace(idp.KeysPath, func(http.ResponseWriter, *http.Request) { t.Error("an address in a token was fetched") })
		second := strings.Replace(other.File(aliceRule), idp.Name, "other", 1)
		c := trusting(t, strings.TrimSuffix(provider.File(aliceRule), "]")+","+second[1:])

		claims := provider.Claims("alice", time.Hour, nil)
		payload, err := json.Marshal(claims)
		must(t, err)
		good := key.Sign(claims)
		parts := strings.Split(good, ".")
		with := func(name string, value any) string {
			return provider.Token("alice", time.Hour, idp.Claims{name: value})
		}
		as := func(k idp.Key, id string) idp.Key {
			k.ID = id
			return k
		}
		headed := func(k idp.Key, name jose.HeaderKey, value any) string {
			return k.SignBytes(payload, map[jose.HeaderKey]any{name: value})
		}
		edited := func(old, replacement string) string {
			return key.SignBytes([]byte(strings.Replace(string(payload), old, replacement, 1)), nil)
		}
		unsigned := func(header string) string { return encode(header) + "." + parts[1] }
		rawHeader := func(header string) string { return unsigned(header) + "." + parts[2] }
		withMAC := func(id string, secret []byte) string {
			text, mac := unsigned(`{"alg":"HS256","kid":"`+id+`"}`), hmac.New(sha256.New, secret)
			mac.Write([]byte(text))
			return text + "." + encode(string(mac.Sum(nil)))
		}
		public, err := x509.MarshalPKIXPublicKey(key.Private.Public())
		must(t, err)
		now := time.Now().Unix()

		for what, token := range map[string]string{
			"plain":                 good,
			"static":                "static.token.with-dots",
			"the other issuer's":    other.Token("alice", time.Hour, nil),
			"among other audiences": with("aud", []string{"payroll", "writ"}),
			"any type":              headed(key, "typ", "at+jwt"),
			"no key id":             as(key, "").Sign(claims),
			"expired within leeway": with("exp", now-29),
			"early within leeway":   with("nbf", now+30),
			"fractional expiry":     with("exp", float64(now)+0.5),
		} {
			expect(t, c, what, token, "", "")
		}

		const malformed, signature, unknown, object = "well-formed", "signature does not match", "does not publish", "one JSON object"
		table := []struct{ what, token, says string }{
			{"3.1 no algorithm", unsigned(`{"alg":"none"}`) + ".", "algorithm"},
			{"3.1 no algorithm, in another case", unsigned(`{"alg":"nOnE"}`) + ".", "algorithm"},
			{"3.1 missing algorithm", rawHeader(`{}`), "algorithm"},
			{"3.1 two algorithms", rawHeader(`{"alg":"none","alg":"RS256"}`), malformed},
			{"3.1 public key as a MAC's secret", withMAC(key.ID, public), "algorithm"},
			{"3.1 algorithm of another type of key", as(stranger, key.ID).Sign(claims), signature},
			{"3.1 not the key's stated algorithm", as(key, "pinned").Sign(claims), signature},
			{"3.1 key for encryption", as(key, "encrypts").Sign(claims), unknown},
			{"3.2 weak key", weak.Sign(claims), unknown},
			{"3.2 published private key", as(key, "leaked").Sign(claims), unknown},
			{"3.3 empty signature", parts[0] + "." + parts[1] + ".", signature},
			{"3.3 cut signature", good[:len(good)-6], signature},
			{"3.3 changed claims", parts[0] + "." + strings.Split(with("groups", "admins"), ".")[1] + "." + parts[2], signature},
			{"3.3 nested token", key.SignBytes([]byte(good), map[jose.HeaderKey]any{"cty": "JWT"}), object},
			{"3.3 critical extension", headed(key, "crit", []string{"exp"}), "crit"},
			{"3.3 unencoded payload", headed(key, "b64", true), "b64"},
			{"3.4 signature of zeros", encode(`{"alg":"ES256"}`) + "." + strings.Split(other.Token("alice", time.Hour, nil), ".")[1] + "." + encode(string(make([]byte, 64))), signature},
			{"3.5 published symmetric key", withMAC("shared", secret), "algorithm"},
			{"3.6 encrypted token", encode(`{"alg":"dir","enc":"A128GCM","zip":"DEF"}`) + "..aXY.dGV4dA.dGFn", "not recognized"},
			{"3.7 claims in UTF-16", key.SignBytes([]byte(strings.Join(strings.Split(string(payload), ""), "\x00")+"\x00"), nil), object},
			{"3.7 claims not in UTF-8", edited("alice", "alice\xff"), object},
			{"3.7 header not in UTF-8", rawHeader("{\"alg\":\"RS256\",\"x\":\"\xff\"}"), malformed},
			{"3.7 half of a surrogate pair", edited("alice", `alice\ud800`), `"sub"`},
			{"3.8 no issuer", with("iss", nil), `"iss"`},
			{"3.8 issuer with a slash", with("iss", provider.URL+"/"), "not in the issuers file"},
			{"3.8 issuer in upper case", with("iss", strings.ToUpper(provider.URL)), "not in the issuers file"},
			{"3.8 key of the other issuer", other.Key().Sign(claims), unknown},
			{"3.8 no subject", with("sub", nil), `"sub"`},
			{"3.8 numeric subject", with("sub", 7), `"sub"`},
			{"3.8 long subject", with("sub", strings.Repeat("s", 256)), `"sub"`},
			{"3.8 two subjects", edited("{", `{"sub":"bob",`), object},
			{"3.8 claim in upper case", edited(`"sub"`, `"SUB"`), `"sub"`},
			{"3.9 no audience", with("aud", nil), `"aud"`},
			{"3.9 empty audience", with("aud", []string{}), "audience"},
			{"3.9 other audience", with("aud", "writ-test"), "audience"},
			{"3.10 subject with a line break", with("sub", "alice\nbob"), `"sub"`},
			{"3.10 path as key id", as(stranger, "../keys").Sign(claims), unknown},
			{"3.10 key in the header", headed(as(stranger, ""), "jwk", stranger.Public()), signature},
			{"3.10 address of keys", headed(stranger, "jku", outsider.URL+idp.KeysPath), unknown},
			{"3.10 address of a certificate", headed(stranger, "x5u", outsider.URL+idp.KeysPath), unknown},
			{"3.10 address as issuer", outsider.Token("alice", time.Hour, nil), "not in the issuers file"},
			{"3.12 event without an expiry", key.SignBytes([]byte(strings.Replace(string(payload), `"exp"`, `"toe"`, 1)), map[jose.HeaderKey]any{"typ": "secevent+jwt"}), `"exp"`},
			{"expired", with("exp", now-30), "expired"},
			{"expiry as a string", with("exp", fmt.Sprint(now+60)), `"exp"`},
			{"expiry in milliseconds", with("exp", now*1000), `"exp"`},
			{"not valid yet", with("nbf", now+600), "not valid before"},
			{"issued in the future", with("iat", now+600), "not valid before"},
			{"text after the claims", edited("}", "}{}"), object},
			{"padding", good + "==", malformed},
			{"spare bits", good[:len(good)-1] + string(good[len(good)-1]+1), malformed},
			{"line break", parts[0] + "\n." + parts[1] + "." + parts[2], malformed},
			{"too large", with("padding", strings.Repeat("x", oidc.MaxTokenBytes)), "limit"},
		}
		// Only a fetch after its arrival makes an unknown key a reason to refuse.
		for _, row := range table {
			if _, err := c.Peek(bearing(t.Context(), row.token)); err == nil {
				t.Errorf("%s: accepted at first sight", row.what)
			}
		}
		syncutil.Sleep(t.Context(), oidc.RefreshInterval+time.Second)
		for _, row := range table {
			expect(t, c, row.what, row.token, model.Unauthenticated, row.says)
		}
		if outsider.Fetches() > 0 {
			t.Error("an issuer that is not in the file was asked for its keys")
		}
	})
}

func TestEveryAlgorithm(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{Algorithm: jose.RS256})
		var keys []idp.Key
		for _, algorithm := range []jose.SignatureAlgorithm{jose.ES256, jose.ES384, jose.ES512, jose.EdDSA} {
			key := idp.NewKey(algorithm)
			provider.Publish(key)
			keys = append(keys, key)
		}
		for _, algorithm := range []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512} {
			key := provider.Key()
			key.Algorithm = algorithm
			keys = append(keys, key)
		}
		c := trusting(t, provider.File(aliceRule))
		for _, key := range keys {
			expect(t, c, string(key.Algorithm), key.Sign(provider.Claims("alice", time.Hour, nil)), "", "")
		}
	})
}

func TestBadDiscovery(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		for says, document := range map[string]string{
			"they must be equal":          `{"issuer": "URL/", "jwks_uri": "URL/keys"}`,
			"begins with https://":        `{"issuer": "URL", "jwks_uri": "http://127.0.0.1:1/keys"}`,
			`"jwks_uri" must be a URL`:    `{"issuer": "URL"}`,
			"is not a discovery document": `<html>`,
			"is not a JSON Web Key Set":   `{"issuer": "URL", "jwks_uri": "URL` + idp.DiscoveryPath + `"}`,
			"redirects are not followed":  `{"issuer": "URL", "jwks_uri": "URL/moved"}`,
			"more than":                   strings.Repeat(" ", 1<<20+1),
		} {
			provider := idp.Start(t, idp.Options{Private: true})
			provider.Replace("/moved", http.RedirectHandler(idp.KeysPath, http.StatusFound).ServeHTTP)
			provider.Replace(idp.DiscoveryPath, func(w http.ResponseWriter, _ *http.Request) {
				_, _ = fmt.Fprint(w, strings.ReplaceAll(document, "URL", provider.URL))
			})
			c := trusting(t, provider.File(aliceRule))
			expect(t, c, says, provider.Token("alice", time.Hour, nil), model.NotExecuted, "not yet fetched")
			if issuers, _ := c.Issuers(); !strings.Contains(fmt.Sprint(issuers[0].Problem), says) {
				t.Errorf("got %v, want %q", issuers[0].Problem, says)
			}
		}
	})
}

func TestKeysMayBeOnAnotherHost(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider, host := idp.Start(t, idp.Options{}), idp.Start(t, idp.Options{})
		provider.Replace(idp.DiscoveryPath, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": %q}`, provider.URL, host.URL+idp.KeysPath)
		})
		c := trusting(t, provider.File(aliceRule))
		expect(t, c, "token", host.Key().Sign(provider.Claims("alice", time.Hour, nil)), "", "")
	})
}

func TestUnknownKeysAreFetchedRarely(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(aliceRule))
		unknown := func() string { return idp.NewKey(jose.ES256).Sign(provider.Claims("alice", time.Hour, nil)) }
		first := unknown()
		_, _ = c.Peek(bearing(t.Context(), first)) // its arrival starts a fetch
		for range 100 {
			syncutil.Sleep(t.Context(), 700*time.Millisecond)
			expect(t, c, "a later one", unknown(), model.NotExecuted, "not yet fetched")
		}
		expect(t, c, "the first", first, model.Unauthenticated, "does not publish")
		if n := provider.Fetches(); n != 4 {
			t.Errorf("%d fetches, want one at the start, and then one every 30 s", n)
		}
	})
}

func TestReplacedKeyWithoutIDIsFetched(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(aliceRule))
		provider.Withdraw(provider.Rotate())
		key := provider.Key()
		key.ID = ""
		token := key.Sign(provider.Claims("alice", time.Hour, nil))
		expect(t, c, "before the fetch", token, model.Unauthenticated, "signature")
		syncutil.Sleep(t.Context(), time.Second)
		expect(t, c, "after it", token, "", "")
	})
}

func TestCallThatWaitsForItsKeyIsNotCountedAsFailed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(aliceRule))
		provider.Rotate()
		token := provider.Token("alice", time.Hour, nil)
		_, _ = c.Peek(bearing(t.Context(), token)) // as the gateway does for a new connection
		syncutil.Sleep(t.Context(), time.Millisecond)
		expect(t, c, "token", token, "", "")
		if issuers, _ := c.Issuers(); issuers[0].Pending != 0 {
			t.Errorf("%d checks have counted", issuers[0].Pending)
		}
	})
}

func TestRememberedTokensExpire(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(aliceRule))
		alice, bob := provider.Token("alice", time.Minute, nil), provider.Token("bob", time.Minute, nil)
		end := time.Now().Add(time.Minute + oidc.Leeway)
		expect(t, c, "without a rule", bob, model.Denied, "no rule")
		if err := c.AwaitLoss(bearing(t.Context(), alice), Read); model.ReasonOf(err) != model.Unauthenticated || !time.Now().Equal(end) {
			t.Errorf("the stream ended at %v: %v", time.Now(), err)
		}
		expect(t, c, "expired without a rule", bob, model.Unauthenticated, "expired")
	})
}

func TestEndedStreamHasNotLostItsToken(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(aliceRule))
		c.newTokens.next = time.Now().Add(time.Second) // as during a flood, which has displaced the token's verdict
		ctx, cancel := context.WithCancel(bearing(t.Context(), provider.Token("alice", time.Hour, nil)))
		cancel()
		must(t, c.AwaitLoss(ctx, Read))
	})
}

func TestRules(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(
			`{"when": {"realm_access": {"roles": "sre"}, "verified": true}, "tenant": "a", "may": ["read"]}`,
			`{"when": {"kubernetes.io": {"namespace": "shop"}}, "tenant": "b", "may": ["read"]}`,
			`{"when": {"level": 3}, "tenant": "c", "may": ["read"]}`))
		for text, rule := range map[string]int{
			`{"realm_access": {"roles": ["dev", "sre"]}, "verified": true, "level": 3}`: 1,
			`{"realm_access": {"roles": "sre"}, "verified": "true"}`:                    0,
			`{"realm_access": {"roles": [["sre"], {"sre": 1}]}, "verified": true}`:      0,
			`{"realm_access.roles": "sre", "verified": true}`:                           0,
			`{"kubernetes.io": {"namespace": "shop"}}`:                                  2,
			`{"kubernetes.io": {"namespace": "shop2"}}`:                                 0,
			`{"kubernetes": {"io": {"namespace": "shop"}}}`:                             0,
			`{"level": [3]}`: 3,
			`{"level": "3"}`: 0,
		} {
			var claims idp.Claims
			must(t, json.Unmarshal([]byte(text), &claims))
			id, err := c.Bearer(bearing(t.Context(), provider.Token("alice", time.Hour, claims)))
			if id.Rule() != rule || (err == nil) != (rule > 0) || id.May(Read) != (rule > 0) {
				t.Errorf("%s: rule %d, %v; want rule %d", text, id.Rule(), err, rule)
			}
			says := fmt.Sprintf("issuers file (this token matches rule %d)", rule)
			if denied := id.Allow(Write, "order"); rule > 0 && !strings.Contains(fmt.Sprint(denied), says) {
				t.Errorf("%s: a command gets %v", text, denied)
			}
		}
	})
}

// The test has a process of its own, so the heap is its alone.
func TestManyTokensTakeBoundedMemory(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const tokens = 10_000
		provider := idp.Start(t, idp.Options{})
		c := trusting(t, provider.File(aliceRule))
		heap := func() int {
			var stats runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&stats)
			return int(stats.HeapAlloc)
		}
		grown := func(what string, before, limit int) {
			growth := heap() - before
			t.Logf("%s: %d KiB", what, growth>>10)
			if growth > limit+limit/4 { // the allocator rounds sizes up
				t.Errorf("%s take %d bytes, and the limit is %d", what, growth, limit)
			}
		}
		good := provider.Token("alice", time.Hour, nil)
		expect(t, c, "good", good, "", "")

		empty := heap()
		payload := strings.Split(provider.Token("alice", time.Hour, idp.Claims{"padding": strings.Repeat("x", 500)}), ".")[1]
		for i := range tokens {
			id := provider.Key().ID
			if i%2 == 0 {
				id = fmt.Sprint(i)
			}
			token := encode(`{"alg":"ES256","kid":"`+id+`"}`) + "." + payload + "." + encode(fmt.Sprint(i))
			if _, err := c.Bearer(bearing(t.Context(), token)); err == nil {
				t.Fatal("a forged token was accepted")
			}
		}
		grown("bad tokens", empty, maxRefusedBytes)
		if c.verdicts.get(good) == nil {
			t.Error("bad tokens have displaced a good one")
		}

		before := heap()
		large := idp.Claims{"padding": strings.Repeat("x", 3300)} // all of them would take 50 MB
		for range tokens {
			_, err := c.Bearer(bearing(t.Context(), provider.Token("alice", time.Minute, large)))
			must(t, err)
		}
		grown("good tokens", before, maxAcceptedBytes)

		syncutil.Sleep(t.Context(), refusalLifetime+2*sweepInterval)
		synctest.Wait()
		grown("expired tokens", empty, 2<<20)
		runtime.KeepAlive(c)
	})
}
