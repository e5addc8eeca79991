package console

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"writ/base/testutil"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/helpers/certs"
	"writ/test/helpers/issuer"
	"writ/test/helpers/keycloak"
)

func TestTokenWithoutARuleLeadsBackToTheForm(t *testing.T) {
	t.Parallel()
	provider := issuer.Start(t, issuer.Options{})
	issuers := provider.File(`{"when": {"sub": "support"}, "tenant": "default", "may": ["view"]}`)
	b := newTab(t, start(t, 1, "--tokens", tokenFile(t), "--issuers", file(t, issuers), "--http-api", "on")[0])
	b.enter("Token", provider.Token("visitor", time.Hour, nil))
	b.see("no rule in the issuers file matches", "This cluster requires a token")
	b.enter("Token", provider.Token("support", time.Hour, nil))
	b.see(":support", "Sign out")
}

// People sign in with Keycloak, and oauth2-proxy passes their tokens on, as docs/operate/signon.md sets it up.
func TestBehindOAuth2Proxy(t *testing.T) {
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("SKIP: starts Keycloak, and runs with WRIT_LONG=1")
	}
	const lifespan, leeway = 30 * time.Second, 30 * time.Second
	provider := keycloak.Start(t)
	provider.SetLifespan(lifespan)
	for name, role := range map[string]string{"on-call": "writ-admin", "support": "writ-support", "visitor": "offline_access"} {
		provider.AddUser(name, role)
	}
	authority := certs.NewAuthority()
	ca, pair := file(t, authority.Cert), authority.Issue("writ-node", time.Hour)
	n := start(t, 1, "--tokens", tokenFile(t), "--issuers", file(t, provider.Example("issuers.json")), "--http-api", "on",
		"--tls-ca", ca, "--tls-cert", file(t, pair.Cert), "--tls-key", file(t, pair.Key))[0]
	n.writ(t, "lanes", "pause", "--destination", "account/nobody", "--yes", "--ca", ca)
	startProxy(t, provider, n, ca)

	t.Log("a link survives the login, and a viewer cannot repair")
	b := openTab(t, "http://"+provider.Console+"/console/#/shards")
	b.logIn("support")
	b.look("proxy-shards", "corp:support", "read-only", "Hash ranges")
	b.holds("the console offers no sign-out of its own", `!document.body.innerText.includes("Sign out")`)

	t.Log("a login alone grants nothing")
	b.switchTo("visitor")
	b.see(`no rule in the issuers file matches the token of "corp:visitor"`)

	t.Log("an administrator outlasts the first token, and repairs")
	b.switchTo("on-call")
	b.see("corp:on-call", "4 of 4")
	<-time.After(lifespan + leeway + time.Second) // nodes accept the first token for this long
	b.press("Resume…")
	b.press("Resume now")
	b.see("Resumed.")
	b.press("Audit log")
	b.await(`() => [...document.querySelectorAll("main tr")].some((row) => /corp:on-call/.test(row.innerText) && /PauseDestination/.test(row.innerText))`)

	t.Log("a session that has ended leads back to the login")
	provider.EndSessions()
	<-time.After(lifespan)
	b.open("shards")
	b.look("proxy-ended", "Your session has ended")
	b.press("Sign in again")
	b.logIn("support")
	b.see("corp:support", "Hash ranges")
}

func startProxy(t *testing.T, provider *keycloak.Server, n node, ca string) {
	t.Helper()
	const program = "../../bin/oauth2-proxy"
	if _, err := os.Stat(program); err != nil {
		t.Skip(`oauth2-proxy is not installed: run "scripts/install-tool oauth2-proxy"`)
	}
	config := strings.NewReplacer("127.0.0.1:4180", provider.Console, "writ.example.com:7401", n.HTTP).Replace(provider.Example("oauth2-proxy.cfg"))
	processtest.Start(t, process.Command{
		Args: []string{program, "--config", file(t, config)},
		Env:  []string{"SSL_CERT_FILE=" + ca, "OAUTH2_PROXY_CLIENT_SECRET=" + keycloak.Password, "OAUTH2_PROXY_COOKIE_SECRET=" + strings.Repeat("c", 32)},
	})
	testutil.WaitFor(t, func(ctx context.Context) (string, error) {
		return process.Get(ctx, process.DirectClient(), "http://"+provider.Console+"/ping")
	})
}

// logIn passes the proxy's page, fills in Keycloak's form, and waits for the console.
func (b *tab) logIn(user string) {
	b.t.Helper()
	page := b.page.Timeout(testutil.WaitTimeout)
	page.MustElementR("button", "Sign in with Keycloak")
	page.MustWaitLoad().MustElement("button").MustClick()
	page.MustElement("#username").MustInput(user)
	page.MustElement("#password").MustInput(keycloak.Password).MustType(input.Enter)
	page.MustElement("#menu")
	page.MustWaitLoad()
}

func (b *tab) switchTo(user string) {
	b.t.Helper()
	b.page.MustNavigate(b.page.MustEval(`() => location.origin`).Str() + "/oauth2/sign_out")
	b.logIn(user)
}
