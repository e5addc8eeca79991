package cli

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/base/problem"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// TestProblemsShowEverywhere brings a cluster into a bad state, and looks for it in every summary.
func TestProblemsShowEverywhere(t *testing.T) {
	t.Parallel()
	act := func(c operated, body string) {
		call(c.t, "submit", "--addr", c.Addresses("n1").GRPC, "--kind", "shop", "--id", "s", "--key", "k", "--command", "writ.testing.v1.Act", "--json", body)
	}
	for name, tt := range map[string]struct {
		configure func(*node.Config)
		cause     func(operated)
		codes     []string
		degraded  bool
	}{
		"healthy": {},
		"disk cap": {
			func(cfg *node.Config) { cfg.Caps.Disk = 1 }, func(c operated) { act(c, "{}") },
			[]string{problem.CommandsRefused, problem.DiskCapReached},
			true,
		},
		"dead node": { // the nodes also compare their keys
			nil,
			func(c operated) { c.Kill("n3"); <-time.After(20 * time.Second) },
			[]string{problem.NodeDown, problem.ShardDegraded},
			true,
		},
		"no worker":   {cause: func(c operated) { c.writ("deploy", "--file", manifestFileOf(c.t, visitsApp(false))) }, codes: []string{problem.AppNoWorkers}},
		"parked lane": {cause: func(c operated) { act(c, `{"what": "emit", "to_id": "x"}`) }, codes: []string{problem.LanesParked}},
		"paused destination": {
			cause: func(c operated) {
				c.writ("lanes", "pause", "--destination", "account", "--yes")
				c.writ("submit", "--kind", "account", "--id", "a", "--key", "k", "--command", "Deposit", "--json", `{"amount_minor": 5, "currency": "EUR"}`)
				c.writ("submit", "--kind", "account", "--id", "a", "--key", "k", "--command", "Transfer", "--json", `{"to": "b", "amount_minor": 5, "currency": "EUR"}`)
				<-time.After(10 * time.Second)
			},
			codes: []string{problem.DestinationPaused, problem.EventsDelayed},
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				secure(t)
				c := operate(t, 3, ownKinds, func(cfg *node.Config) {
					cfg.Web.API = "on"
					if tt.configure != nil {
						tt.configure(cfg)
					}
				})
				<-time.After(time.Second)
				if tt.cause != nil {
					tt.cause(c)
				}
				<-time.After(7 * time.Second)
				var metrics string
				eventually(t, func() bool { // gossip needs a random time to declare a node dead
					metrics = getPage(t, c.Addresses("n1").HTTP+"/metrics") + getPage(t, c.Addresses("n2").HTTP+"/metrics")
					if name != "dead node" {
						metrics += getPage(t, c.Addresses("n3").HTTP+"/metrics")
					}
					return !slices.ContainsFunc(tt.codes, func(code string) bool { return !strings.Contains(metrics, `writ_problem{code="`+code) })
				})
				contract := call(t, "contract", "show", "--addr", c.Addresses("n1").GRPC)
				if (contract.status != 0) != tt.degraded {
					t.Errorf("contract show: %v", contract)
				}
				for _, view := range [][3]string{
					{"(", ")", c.writ("cluster", "status").out},
					{`"`, `"`, c.writ("cluster", "status", "--json").out},
					{"(", ")", contract.out},
					{`"code":"`, `"`, getPage(t, c.Addresses("n1").HTTP+"/console/api/overview")},
					{`writ_problem{code="`, `"`, metrics},
				} {
					for _, code := range problem.Codes() {
						if want := slices.Contains(tt.codes, code); strings.Contains(view[2], view[0]+code+view[1]) != want {
							t.Errorf("%s must be listed: %v\n%.2500s", code, want, view[2])
						}
					}
				}
			})
		})
	}
}

func getPage(t *testing.T, url string) string {
	t.Helper()
	_, text := fetch(t, http.MethodGet, credentialsOf(t).URL(url))
	return text
}
