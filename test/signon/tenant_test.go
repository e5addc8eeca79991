package signon

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/syncutil"
	"writ/cmd/node/cli"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/issuer"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	shopRule  = `{"when": {"groups": "shop"}, "tenant": "acme"}`
	staffRule = `{"when": {"groups": "staff"}, "tenant": "sand box"}`
)

// tenants is a cluster in which the group "shop" has one tenant, and all other staff another.
type tenants struct {
	*cluster
	current atomic.Pointer[string] // the token of the clients

	mu   sync.Mutex
	runs map[string]int // of slow commands, by tenant
	// meanwhile is called when the first slow command begins.
	meanwhile func()
}

// startTenants starts three nodes with the kind "sleeper", whose command says how long its handler takes.
func startTenants(t *testing.T) *tenants {
	t.Helper()
	c := &tenants{runs: map[string]int{}}
	provider := issuer.Start(t, issuer.Options{})
	files := secured.New(t, secured.Options{Issuers: provider.File(shopRule, staffRule)})
	files.Expect("DENIED")
	c.cluster = &cluster{files.Start(t, 3, func() []entity.Definer {
		kind := entity.NewKind[*wrapperspb.BoolValue]("sleeper")
		entity.Handle(kind, func(e *entity.Context, s *wrapperspb.BoolValue, d *v1.Told) (*wrapperspb.BoolValue, error) {
			if takes, _ := time.ParseDuration(d.GetText()); takes > 0 {
				c.began(e.Self().Tenant)
				syncutil.Sleep(context.Background(), takes)
			}
			return s, nil
		})
		return append(account.Kinds(), kind)
	}), provider, t}
	c.use("shop")
	c.pass(10 * time.Second) // until the leaderships are balanced
	return c
}

func (c *tenants) began(tenant string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.runs) == 0 {
		c.meanwhile()
	}
	c.runs[tenant]++
}

func (c *tenants) use(group string) { c.current.Store(new(c.token("alice", group))) }

// removeShop sends the group "shop" on to the next rule.
func (c *tenants) removeShop() {
	if err := c.Credentials.SetIssuers(c.issuer.File(staffRule)); err != nil {
		c.tb.Error(err)
	}
}

func (c *tenants) ranOnceIn(tenant string) {
	c.tb.Helper()
	c.pass(10 * time.Second)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !maps.Equal(c.runs, map[string]int{tenant: 1}) {
		c.tb.Errorf("the command has run as %v, want once in %q", c.runs, tenant)
	}
}

func TestRetryStaysInItsTenant(t *testing.T) {
	const patient, impatient = time.Minute, time.Second // the first attempt gets an answer, or it times out
	for name, test := range map[string]struct {
		attempt           time.Duration
		cold              bool
		before, meanwhile func(*tenants)
		tenant            string
		unknown           bool
	}{
		"rule removed":             {attempt: patient, cold: true, meanwhile: (*tenants).removeShop, tenant: "acme", unknown: true},
		"rule removed, no answer":  {attempt: impatient, meanwhile: (*tenants).removeShop, tenant: "acme", unknown: true},
		"cold, and no answer":      {attempt: impatient, cold: true, meanwhile: (*tenants).removeShop, tenant: "acme", unknown: true},
		"token of another tenant":  {attempt: impatient, meanwhile: func(c *tenants) { c.use("other") }, tenant: "acme", unknown: true},
		"renewed":                  {attempt: impatient, meanwhile: func(c *tenants) { c.use("shop") }, tenant: "acme"},
		"renewed before any reply": {attempt: impatient, cold: true, meanwhile: func(c *tenants) { c.use("shop") }, tenant: "acme"},
		"first with a new tenant":  {attempt: impatient, before: func(c *tenants) { c.use("other") }, meanwhile: func(*tenants) {}, tenant: "sand box"},
		"renewed, then another": {
			attempt: impatient, before: func(c *tenants) { c.use("shop") }, meanwhile: func(c *tenants) { c.use("other") }, tenant: "acme", unknown: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				c := startTenants(t)
				c.meanwhile = func() { test.meanwhile(c) }
				config := c.Credentials.Client(c.Addresses("n1").GRPC)
				config.Token, config.AttemptTimeout = "", test.attempt
				config.GetToken = func(context.Context) (string, error) { return *c.current.Load(), nil }
				cl, err := client.New(config)
				noError(t, err)
				defer func() { _ = cl.Close() }()
				sleep := func(d time.Duration) error {
					_, err := cl.Submit(t.Context(), "sleeper", "a", client.NewKey(), &v1.Told{Text: d.String()}, client.SubmitOptions{})
					return err
				}
				if !test.cold { // this also opens a shared stream
					noError(t, sleep(0))
				}
				if test.before != nil {
					test.before(c)
				}
				c.pass(2 * time.Second)
				err = sleep(4 * time.Second)
				if test.unknown != (err != nil) || err != nil && (!client.IsUnknown(err) || !strings.Contains(err.Error(), `earlier calls were for "acme"`)) {
					t.Errorf("got %v", err)
				}
				c.ranOnceIn(test.tenant)
				noError(t, sleep(0)) // a new command follows the token
			})
		})
	}
}

func TestSubmitStaysInItsTenantWithoutAnyAnswer(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startTenants(t)
		c.meanwhile = c.removeShop
		c.writ("n1", *c.current.Load(), `submit --entity sleeper/a --key k --command Told --data {"text":"4s"}`).has(t, exitcode.Unknown, `"acme"`, `"sand box"`)
		c.ranOnceIn("acme")
	})
}

func TestImportStopsIfItsTenantChanges(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, file := startTenants(t), filepath.Join(t.TempDir(), "commands")
		var lines bytes.Buffer
		for n := range 40 {
			fmt.Fprintf(&lines, `{"kind": "account", "id": "a%d", "key": "k", "command": {"@type": "writ.account.v1.Deposit", "amount_minor": 1, "currency": "EUR"}}`+"\n", n)
		}
		noError(t, os.WriteFile(file, lines.Bytes(), 0o600))
		defer time.AfterFunc(3*time.Second, c.removeShop).Stop()
		var out bytes.Buffer
		args := c.Credentials.Args("submit", "--file", file, "--issued-at", time.Now().Format(time.RFC3339Nano), "--rate", "2", "--addr", c.Addresses("n1").GRPC, "--token", *c.current.Load())
		answer{cli.Run(t.Context(), args, &out, &out), out.String()}.has(t, exitcode.Refused, "--tenant acme", "--from")
		if refused := strings.Count(out.String(), "DENIED"); refused > 2 {
			t.Errorf("the import has gone on for %d lines", refused)
		}
		c.writ("n1", *c.current.Load(), "entities list --kind account").has(t, 0, `assumed tenant "sand box"`)
	})
}
