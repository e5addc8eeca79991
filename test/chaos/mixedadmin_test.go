package chaos

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// mixedSetup is what the subcommands of an upgrade need besides the cluster.
type mixedSetup struct {
	release  string // the binary of the last release, or empty if it takes no part
	secrets  string // the nodes' directory of secrets, which has "signing"
	database string // the URL of a PostgreSQL database
}

// operateAcrossVersions runs all subcommands through the only node of its version, so that it forwards them to the
// other version: to the meta group's leader, to shards' leaders, to an entity's owner and to a named node. Each
// subcommand has the narrowest token, and runs with each of the binaries.
func (r *rig) operateAcrossVersions(ctx context.Context, via string, setup mixedSetup, binaries ...string) {
	r.t.Helper()
	name, tenant, web := "via-"+via, r.credentials.Tenant(), r.cluster.Addrs(via).HTTP
	home := r.deposits(ctx, name+"-", 32)
	account, other := r.ledElsewhere(ctx, via, home)
	for _, binary := range binaries {
		dir := r.t.TempDir()
		sink := fmt.Appendf(nil, `{%q: {"tenants": [%q], "http": {"url": "http://%s/unused", "unknown": "park"}}}`, name, tenant, web)
		source := fmt.Appendf(nil, `{"in-%s": {"tenant": %q, "webhook": {"secret": "secret:signing", "retry_horizon": "1h"}, "routes": {"*": "ignore"}}}`, name, tenant)
		must(r.t, os.WriteFile(filepath.Join(dir, "sinks.json"), sink, 0o600))
		must(r.t, os.WriteFile(filepath.Join(dir, "sources.json"), source, 0o600))
		r.succeeds("backup", "key", filepath.Join(dir, "key"))
		fill := strings.NewReplacer("$NAME", name, "$TENANT", tenant, "$ENTITY", "account/"+account, "$KEY", "open-"+account,
			"$SHARD", fmt.Sprint(home[account]), "$OTHER", other, "$HTTP", web, "$DIR", dir, "$SECRETS", setup.secrets, "$DATABASE", setup.database).Replace

		args := strings.Fields(fill(backupRun))
		archiver := processtest.Start(r.t, process.Command{
			Args: append([]string{binary}, args...), Env: append(r.credentials.CommandEnv(args), "WRIT_ADDR="+r.cluster.Addrs(via).GRPC),
		})
		var groups sync.WaitGroup
		for _, group := range mixedSteps {
			groups.Go(func() {
				for _, s := range group {
					s.line, s.says = fill(s.line), fill(s.says)
					switch {
					case setup.release == "" || !slices.Contains(lastReleaseLacks, s.line):
						r.through(via, binary, s)
					case binary != setup.release:
						r.through(via, binary, s, step{code: 1, says: "finish the upgrade first"})
					}
				}
			})
		}
		groups.Wait()
		r.through(via, binary, step{fill("backup list --from $DIR/archive"), 0, " point"})
		if exit := archiver.Stop(os.Interrupt, time.Minute); !exit.Success() {
			r.t.Errorf("%s %s: %v", binary, backupRun, exit)
		}
	}
	r.wantSameRefusals(ctx, via, other, &recordv1.Ref{Tenant: tenant, Kind: "account", Id: account})
	r.wantAuditedBy(via, name)
}

// through runs a step through one node, and also accepts the results of other steps. It tries for a while, because
// leaderships return to a restarted node.
func (r *rig) through(via, binary string, s step, alternatives ...step) {
	r.t.Helper()
	args := strings.Fields(s.line)
	if args[0] != "health" && !strings.HasPrefix(s.line, "backup list") { // these have no --addr
		args = append(args, "--addr", r.cluster.Addrs(via).GRPC)
	}
	r.check("subcommand", eventually(within(r.t, 30*time.Second), s.line+" through "+via, func(context.Context) error {
		res, err := CLI{Binary: binary, Credentials: r.credentials}.Run(within(r.t, 2*time.Minute), args...)
		text := string(res.Stdout) + string(res.Stderr)
		matches := func(want step) bool { return res.Code == want.code && strings.Contains(text, want.says) }
		if err == nil && !matches(s) && !slices.ContainsFunc(alternatives, matches) {
			err = fmt.Errorf("%s: exit %d: %s; want exit %d and %q", binary, res.Code, text, s.code, s.says)
		}
		return err
	}))
}

// ledElsewhere returns an account whose shard another node is meant to lead, and that node. The meta group is led
// elsewhere too, because via has just restarted.
func (r *rig) ledElsewhere(ctx context.Context, via string, home map[string]uint32) (account, leader string) {
	r.t.Helper()
	cluster, err := r.links.Status(ctx, via)
	must(r.t, err)
	if cluster.GetMetaLeader() == via {
		r.t.Errorf("%s leads the meta group, so it forwards no change of the cluster", via)
	}
	for account, shard := range home {
		for _, place := range cluster.GetMeta().GetShards() {
			if place.GetShard() == shard && place.GetPreferred() != via && place.GetPreferred() != "" && strings.HasPrefix(account, "via-"+via+"-") {
				return account, place.GetPreferred()
			}
		}
	}
	r.t.Fatalf("no node but %s is meant to lead an account: %v", via, home)
	return "", ""
}

// wantSameRefusals checks that the refusals of an entity's owner arrive unchanged through another node.
func (r *rig) wantSameRefusals(ctx context.Context, via, owner string, entity *recordv1.Ref) {
	r.t.Helper()
	for name, call := range map[string]func(nodev1.AdminServiceClient) (any, error){
		"ChangeTimer": func(admin nodev1.AdminServiceClient) (any, error) {
			return admin.ChangeTimer(ctx, &nodev1.ChangeTimerRequest{Entity: entity, Name: "none", Action: nodev1.ChangeTimerRequest_FIRE})
		},
		"ChangeSaga": func(admin nodev1.AdminServiceClient) (any, error) {
			return admin.ChangeSaga(ctx, &nodev1.ChangeSagaRequest{Entity: entity, Saga: "none", Action: nodev1.ChangeSagaRequest_CANCEL})
		},
		"ChangeLane": func(admin nodev1.AdminServiceClient) (any, error) {
			return admin.ChangeLane(ctx, &nodev1.ChangeLaneRequest{Lane: &nodev1.LaneName{Source: entity, Destination: entity}})
		},
		"SettleCall": func(admin nodev1.AdminServiceClient) (any, error) {
			return admin.SettleCall(ctx, &nodev1.SettleCallRequest{Entity: entity, EventId: "none"})
		},
	} {
		r.check("refusal", eventually(within(r.t, 30*time.Second), name+" through "+via, func(context.Context) error {
			_, direct := call(r.links.Admin(owner))
			if _, forwarded := call(r.links.Admin(via)); status.Code(direct) != codes.InvalidArgument || fmt.Sprint(forwarded) != direct.Error() {
				return fmt.Errorf("%s says %q, but %s says %q", owner, fmt.Sprint(direct), via, fmt.Sprint(forwarded))
			}
			return nil
		}))
	}
}

// wantAuditedBy checks that the operations whose requests contain a text are in the audit log, under one node only.
func (r *rig) wantAuditedBy(node, text string) {
	r.t.Helper()
	r.check("audit log", eventually(within(r.t, 30*time.Second), "the audit log", func(ctx context.Context) error {
		res, err := nodev1.NewSecurityServiceClient(r.links.conns[node]).ListOrders(ctx, &nodev1.ListOrdersRequest{})
		var nodes []string
		for _, order := range res.GetOrders() {
			if order.GetMethod() == "PauseDestination" && strings.Contains(fmt.Sprint(order.GetRequests()), text) {
				nodes = append(nodes, order.GetNode()+" for "+order.GetWho())
			}
		}
		if want := []string{node + " for lanes"}; err == nil && !slices.Equal(slices.Compact(nodes), want) {
			err = fmt.Errorf("the pauses were recorded by %q, want %q", nodes, want)
		}
		return err
	}))
}
