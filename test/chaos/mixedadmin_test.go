package chaos

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// operateAcrossVersions runs admin operations through the only node of its version, so that it forwards them to the
// other version: to the meta group's leader, to shards' leaders, to an entity's owner and to a named node. Each
// subcommand has the narrowest token, and runs with each of the binaries.
func (r *rig) operateAcrossVersions(ctx context.Context, via string, binaries ...string) {
	r.t.Helper()
	home := r.deposits(ctx, "via-"+via+"-", 32)
	account, other := r.ledElsewhere(ctx, via, home)
	sink := "sink-" + via
	sinks := filepath.Join(r.t.TempDir(), "sinks.json")
	definition := fmt.Appendf(nil, `{%q: {"tenants": [%q], "http": {"url": "https://%s/unused", "unknown": "park"}}}`, sink, r.credentials.Tenant(), r.cluster.Addrs(via).HTTP)
	must(r.t, os.WriteFile(sinks, definition, 0o600))
	key := filepath.Join(r.t.TempDir(), "key")
	r.succeeds("backup", "key", key)
	for _, binary := range binaries {
		for _, line := range [][]string{
			{"sinks set --yes -f", sinks},
			{"sinks pause", sink},
			{"sinks resume", sink},
			{"sinks show", sink},
			{"sinks settle", sink},
			{"sinks remove --yes", sink},
			{"lanes pause --yes --destination", "statement/via-" + via},
			{"lanes resume --yes --destination", "statement/via-" + via},
			{"lanes show", "account/" + account, "statement/all"},
			{"lanes list"},
			{"outbox list"},
			{"timers list"},
			{"timers retry --all"},
			{"sagas list"},
			{"explain --entity", "account/" + account},
			{"entities repair --delete --entity", "account/" + account}, // only a preview
			{"entities busiest"},
			{"crashes list"},
			{"crashes forget --all"},
			{"cluster accept", other},
			{"cluster drain --undo", other},
			{"cluster split --cancel"},
			{"cluster compact --node", other, "--shard", fmt.Sprint(home[account])},
			{"backup create --share 100 --key-file", key, "--to", r.t.TempDir()},
		} {
			args := slices.Concat(strings.Fields(line[0]), line[1:], []string{"--addr", r.cluster.Addrs(via).GRPC})
			r.check("subcommand", eventually(within(r.t, 30*time.Second), line[0]+" through "+via, func(ctx context.Context) error { // leaderships return to the restarted node
				res, err := CLI{Binary: binary, Credentials: r.credentials}.Run(ctx, args...)
				if err == nil && res.Code != 0 {
					err = fmt.Errorf("%s %q: exit %d: %s%s", binary, args, res.Code, res.Stdout, res.Stderr)
				}
				return err
			}))
		}
	}
	r.wantSameRefusals(ctx, via, other, &recordv1.Ref{Tenant: r.credentials.Tenant(), Kind: "account", Id: account})
	r.wantAuditedBy(via, "via-"+via)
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
			if place.GetShard() == shard && place.GetPreferred() != via && place.GetPreferred() != "" && strings.HasPrefix(account, "via-") {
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
