package signon

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/cmd/node/node"
	"writ/internal/api/oidc"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/issuer"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

const guestbook = "/v1/guestbook/a"

var nodes = []string{"n1", "n2", "n3"}

// largest returns a token as near to the largest size as base64 allows, with the longest subject.
func (c *cluster) largest(group string) (token, name string) {
	subject := strings.Repeat("s", 255)
	for padding := 11_500; len(token) < oidc.MaxTokenBytes-1; padding++ {
		token = c.issuer.Token(subject, time.Hour, issuer.Claims{"groups": group, "padding": strings.Repeat("~", padding)})
	}
	if len(token) > oidc.MaxTokenBytes {
		c.tb.Fatalf("the token has %d bytes", len(token))
	}
	return token, "corp:" + subject
}

// Each call goes through every node, so that some are forwarded to a leader.
func TestLargestTokenPassesEveryRoute(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 3, issuer.Options{Private: true})
		token, name := c.largest("admins")
		for _, n := range nodes {
			noError(t, c.sign(c.client(n, token), "a"))
			c.get(n, token, guestbook).has(t, http.StatusOK, name)
			c.get(n, token, "/console/api/overview").has(t, http.StatusOK)
			c.writ(n, token, "lanes list").has(t, 0)
			c.writ(n, token, "entities show --entity guestbook/a").has(t, 0, name)
			c.writ(n, token, "cluster drain --undo n2").has(t, 0)
			c.writ(n, token, "security log --who "+name).has(t, 0, "SetNodeState", "Submit", name)
			// A worker's request is authorized before its form is checked.
			c.get(n, token, "/worker").has(t, http.StatusBadRequest, "this path is for workers")
		}
	})
}

func TestOperatorSeesRulesAndRefusals(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		noError(t, err)
		c := start(t, 1, issuer.Options{}, func(cfg *node.Config) {
			cfg.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		})
		c.Credentials.Expect("call refused")
		good, guest := c.token("alice", "shop"), c.token("bob", "guests")
		foreign := c.issuer.Token("alice", time.Hour, issuer.Claims{"aud": "payroll", "groups": "admins"})

		expires := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
		c.writ("n1", good, "security whoami").has(t, 0, "name     corp:alice", "tenant   acme", "rule     2", "expires  "+expires)
		c.writ("n1", guest, "security whoami").has(t, 1, `"corp:bob"`, `rule 1: "groups" has another value`)
		c.writ("n1", foreign, "security whoami").has(t, 1, `its audience is "payroll", but must include "writ"`)
		c.get("n1", foreign, guestbook).has(t, http.StatusUnauthorized)
		c.get("n1", guest, guestbook).has(t, http.StatusForbidden)

		view := c.Credentials.Token(secured.View)
		_, err = nodev1.NewAdminServiceClient(c.dial("n1")).Upgrade(bearing(t.Context(), guest), &nodev1.UpgradeRequest{})
		answer{text: fmt.Sprint(err)}.has(t, 0, "PermissionDenied")
		c.writ("n1", view, "security log").has(t, 0, "corp:bob", "DENIED")
		c.writ("n1", view, "security status").has(t, 0, "corp", c.issuer.URL, "all nodes agree")
		c.get("n1", "", "/metrics").has(t, http.StatusOK, `writ_issuer_keys{issuer="corp"} 1`, "writ_token_expiry_timestamp_seconds 0")

		logged, err := os.ReadFile(log.Name())
		noError(t, err)
		answer{text: string(logged)}.has(t, 0, "its audience is", "no rule in the issuers file matches")
		for _, token := range []string{good, guest, foreign} {
			for part := range strings.SplitSeq(token, ".") {
				if strings.Contains(string(logged), part[:20]) {
					t.Errorf("the log holds a part of a token:\n%s", logged)
				}
			}
		}
	})
}

func TestRuleLimitsItsTenant(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 1, issuer.Options{})
		c.get("n1", c.token("alice", "trial"), guestbook).has(t, http.StatusOK)
		c.get("n1", c.token("bob", "trial"), guestbook).has(t, http.StatusTooManyRequests, "tenant.rate")
		c.get("n1", c.token("carol", "shop"), guestbook).has(t, http.StatusOK)
	})
}

func TestIssuersFileIsReloaded(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 1, issuer.Options{})
		c.Credentials.Expect("no rule")
		token, view := c.token("alice", "shop"), c.Credentials.Token(secured.View)
		shop := c.client("n1", token)
		noError(t, c.sign(shop, "a"))

		noError(t, c.Credentials.SetIssuers(c.issuer.File(`{"tenant": "acme"}`)))
		c.writ("n1", view, "security status").has(t, 1, "issuers.json", "rule 1", "at least one condition")
		noError(t, c.sign(shop, "a"))

		noError(t, c.Credentials.SetIssuers(c.issuer.File(rules[0])))
		c.pass(3 * time.Second)
		answer{text: fmt.Sprint(c.sign(shop, "a"))}.has(t, 0, "DENIED", "no rule")
		c.writ("n1", view, "security status").has(t, 0, "all nodes agree")
	})
}

func TestIssuersFileInTheDataDirectoryIsKept(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider := issuer.Start(t, issuer.Options{})
		c := &cluster{issuer: provider, tb: t}
		c.Cluster = secured.New(t, secured.Options{}).Start(t, 1, kinds, func(cfg *node.Config) {
			cfg.Issuers = filepath.Join(cfg.Dir, "issuers", "all.json")
			noError(t, os.MkdirAll(filepath.Dir(cfg.Issuers), 0o700))
			noError(t, os.WriteFile(cfg.Issuers, []byte(provider.File(rules...)), 0o600))
		})
		c.writ("n1", c.token("alice", "admins"), "security status").has(t, 0, "all nodes agree")
	})
}

func TestNodesCompareTheirIssuers(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		provider, dir := issuer.Start(t, issuer.Options{}), t.TempDir()
		c := &cluster{issuer: provider, tb: t}
		write := func(name string, rules ...string) {
			noError(t, os.WriteFile(filepath.Join(dir, name), []byte(provider.File(rules...)), 0o600))
		}
		c.Cluster = secured.Start(t, 3, kinds, func(cfg *node.Config) {
			write(cfg.ID, rules...)
			cfg.Issuers = filepath.Join(dir, cfg.ID)
		})
		view := c.Credentials.Token(secured.View)
		c.writ("n1", view, "security status").has(t, 0, "all nodes agree")
		write("n3", rules[1], rules[0], rules[2])
		c.writ("n1", view, "security status").has(t, 1, "nodes differ in their issuers: n1, n2 against n3")
	})
}

func TestRotationOutageAndWithdrawal(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 3, issuer.Options{})
		c.Credentials.Expect("does not publish its key")
		view := c.Credentials.Token(secured.View)
		old := c.token("alice", "shop")
		noError(t, c.sign(c.client("n1", old), "a"))

		// The first call with a new key succeeds, even at the node to which another has forwarded it.
		oldKey := c.issuer.Rotate()
		current := c.token("alice", "admins")
		for _, n := range nodes {
			c.writ(n, current, "cluster drain --undo n2").has(t, 0)
		}

		// A node that restarts during an outage uses the keys that it had.
		c.issuer.SetDown(true)
		c.Kill("n1")
		c.Restart("n1")
		c.pass(15 * time.Second)
		c.get("n1", old, guestbook).has(t, http.StatusOK)
		c.writ("n1", view, "security status").has(t, 0, `warning: n1: cannot refresh the keys of the issuer "corp"`, "status 503")
		c.writ("n2", view, "cluster status --json").has(t, 0, "issuer_keys_stale")
		c.get("n1", "", "/metrics").has(t, http.StatusOK, `writ_issuer_refresh_failing{issuer="corp"} 1`)

		// During the outage, the node cannot know whether another key is good.
		c.issuer.Rotate()
		c.issuer.Withdraw(oldKey)
		next := c.token("alice", "shop")
		c.get("n1", next, guestbook).has(t, http.StatusServiceUnavailable, "NOT_EXECUTED")

		watch := make(chan answer)
		go func() { watch <- c.get("n1", old, "/v1/guestbook:watch") }()
		c.pass(time.Second)
		c.issuer.SetDown(false)
		noError(t, c.sign(c.client("n1", next), "a")) // the client retries until the node has the key
		(<-watch).has(t, http.StatusOK, "does not publish its key")
		c.get("n1", old, guestbook).has(t, http.StatusUnauthorized, fmt.Sprint(oldKey.ID))
		c.get("n1", "", "/metrics").has(t, http.StatusOK, `writ_issuer_refresh_failing{issuer="corp"} 0`)
	})
}

func TestLockoutAlwaysWorks(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 1, issuer.Options{Private: true})
		c.Credentials.Expect("no rule")
		token, view := c.token("alice", "shop"), c.Credentials.Token(secured.View)
		c.get("n1", token, guestbook).has(t, http.StatusOK)
		withoutRules := strings.Replace(c.issuer.File(), `"rules":null`, `"rules":[]`, 1)

		noError(t, c.Credentials.SetIssuers(c.issuer.File()))
		c.writ("n1", view, "security status").has(t, 1, `or be [] to admit nobody`)
		c.get("n1", token, guestbook).has(t, http.StatusOK)

		ca, err := os.ReadFile(c.issuer.CAFile)
		noError(t, err)
		noError(t, os.Remove(c.issuer.CAFile))
		noError(t, c.Credentials.SetIssuers(withoutRules))
		c.pass(3 * time.Second)
		c.get("n1", token, guestbook).has(t, http.StatusForbidden, "its issuer has no rules")
		fetches := c.issuer.Fetches()
		c.pass(oidc.RefreshInterval)
		c.writ("n1", view, "security status").has(t, 1, `issuer 1: "ca_file"`, "cannot refresh the keys")
		c.get("n1", "", "/metrics").has(t, http.StatusOK, "writ_security_files_refused 1")
		if c.issuer.Fetches() != fetches {
			t.Error("the node has fetched keys without its CA")
		}

		noError(t, os.WriteFile(c.issuer.CAFile, ca, 0o600))
		c.writ("n1", view, "security status").has(t, 0, "all nodes agree")
		c.Kill("n1")
		c.Restart("n1")
		c.get("n1", token, guestbook).has(t, http.StatusForbidden)
	})
}

func TestRuleThatAdmitsStrangersIsRefused(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 1, issuer.Options{})
		c.Credentials.Expect("reason=DENIED")
		noError(t, c.Credentials.SetIssuers(c.issuer.File(rules[0], `{"when": {"aud": "writ"}, "tenant": "acme"}`)))
		c.pass(15 * time.Second)
		c.writ("n1", c.Credentials.Token(secured.View), "security status").has(t, 1, "rule 2: it tests only")
		c.get("n1", c.token("anybody", "guests"), guestbook).has(t, http.StatusForbidden)
		c.get("n1", c.token("alice", "shop"), guestbook).has(t, http.StatusOK)
	})
}

func TestNameClaimIsOnlyForTheAuditLog(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := start(t, 1, issuer.Options{})
		noError(t, c.Credentials.SetIssuers(strings.Replace(c.issuer.File(rules...), `"rules"`, `"name_claim": "email", "rules"`, 1)))
		c.pass(3 * time.Second)
		token := c.issuer.Token("7f3a91", time.Hour, issuer.Claims{"groups": "admins", "email": "alice@example.com"})
		noError(t, c.sign(c.client("n1", token), "a"))
		c.get("n1", token, guestbook).has(t, http.StatusOK, "corp:7f3a91")
		c.writ("n1", token, "security log").has(t, 0, "corp:alice@example.com")
		c.writ("n1", c.token("job", "shop"), "security whoami").has(t, 0, "corp:job")
	})
}
