package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

type securityCommand struct {
	Init   securityInitCommand   `cmd:"" help:"Create the certificates, the gossip key and the tokens of a secure cluster, or add or renew a node's certificate."`
	Status securityStatusCommand `cmd:"" help:"Compare the certificates, gossip keys, tokens and issuers of all nodes. Exits with 1 unless they agree."`
	Log    securityLogCommand    `cmd:"" help:"Show the audit log of admin operations."`
	Open   securityOpenCommand   `cmd:"" help:"Let a data directory that has run with tokens start without them."`
	Token  tokenCommand          `cmd:"" help:"Generate a random token, and its hash for the token table."`
	Whoami whoamiCommand         `cmd:"" help:"Show the permissions of a token and the issuer's rule that it matches, or why it is refused."`
}

type securityStatusCommand struct {
	statusFlags `embed:""`
	Wait        time.Duration `help:"Wait up to this long for all nodes to agree."`
}

func (c *securityStatusCommand) report(ctx context.Context, std streams) (any, error) {
	for over := time.Now().Add(c.Wait); ; <-time.After(250 * time.Millisecond) {
		res, err := adminclient.Ask(ctx, c.cluster, nodev1.NewSecurityServiceClient, nodev1.SecurityServiceClient.Keys, &nodev1.KeysRequest{})
		if err != nil {
			return nil, err
		}
		if agree := len(res.GetProblems()) == 0; agree || !time.Now().Before(over) {
			return res, cmp.Or(printKeys(std.out, res), failUnless(agree))
		}
	}
}

func printKeys(w io.Writer, res *nodev1.KeysResponse) error {
	table := newTable(w, "NODE", "TLS", "PLAIN", "CERTIFICATE", "EXPIRES", "ISSUER", "TRUSTS", "GOSSIP KEYS", "TOKENS")
	for _, n := range res.GetNodes() {
		if n.GetTls() == "" { // the node did not answer, and is listed among the problems
			continue
		}
		plain, expires := "all", "-"
		if n.GetExpires() != 0 {
			plain, expires = fmt.Sprint(n.GetPlainConnections()), time.Unix(n.GetExpires(), 0).UTC().Format(time.RFC3339)
		}
		table.row(n.GetNode(), n.GetTls(), plain, cmp.Or(n.GetCertificate(), "-"), expires, cmp.Or(n.GetIssuer(), "-"),
			cmp.Or(strings.Join(n.GetAuthorities(), ","), "-"), cmp.Or(strings.Join(n.GetGossipKeys(), ","), "-"), n.GetTokens())
	}
	printIssuers(table, res.GetNodes())
	fmt.Fprintln(table)
	if len(res.GetProblems()) == 0 {
		fmt.Fprintln(table, "all nodes agree")
	}
	for _, remark := range slices.Concat(res.GetProblems(), res.GetUnfinished()) {
		fmt.Fprintln(table, oneLine(remark))
	}
	for _, warning := range res.GetWarnings() {
		fmt.Fprintln(table, "warning:", oneLine(warning))
	}
	return table.Flush()
}

// printIssuers lists each node's issuers, if any node has one.
func printIssuers(table *table, nodes []*nodev1.NodeKeys) {
	if slices.ContainsFunc(nodes, func(n *nodev1.NodeKeys) bool { return len(n.GetIssuers()) > 0 }) {
		fmt.Fprintln(table, "\nNODE\tTOKEN ISSUER\tURL\tAUDIENCE\tRULES\tKEYS\tFETCHED\tSKIPPED KEYS")
	}
	for _, n := range nodes {
		for _, issuer := range n.GetIssuers() {
			fetched := timeOr(issuer.GetFetched()*int64(time.Second), "never")
			table.row(n.GetNode(), issuer.GetName(), issuer.GetUrl(), issuer.GetAudience(), issuer.GetRules(), len(issuer.GetKeyIds()), fetched,
				cmp.Or(strings.Join(issuer.GetSkippedKeys(), "; "), "-"))
		}
	}
}

type securityLogCommand struct {
	statusFlags `embed:""`
	Who         string `help:"Only operations made with the token of this name."`
	Limit       uint32 `default:"100" help:"Show at most this many entries, newest first. 0 shows all."`
}

func (c *securityLogCommand) report(ctx context.Context, std streams) (any, error) {
	res, err := adminclient.Ask(ctx, c.cluster, nodev1.NewSecurityServiceClient, nodev1.SecurityServiceClient.ListOrders, &nodev1.ListOrdersRequest{Who: c.Who, Limit: c.Limit})
	if err != nil {
		return nil, err
	}
	table := newTable(std.out, "TIME", "WHO", "FROM", "NODE", "ORDER", "OUTCOME", "CALLS", "REQUEST")
	for _, o := range res.GetOrders() {
		cells := []any{time.Unix(0, o.GetFirst()).UTC().Format(time.RFC3339), cmp.Or(o.GetWho(), "(no known token)"), o.GetFrom(), o.GetNode(), o.GetMethod(), o.GetOutcome(), o.GetCount()}
		requests := o.GetRequests()
		if len(requests) == 0 {
			requests = []string{"-"}
		} else if more := o.GetCount() - uint64(len(requests)); more > 0 {
			requests = append(requests, fmt.Sprintf("and %d more: see the log of %s", more, o.GetNode()))
		}
		for _, request := range requests {
			table.row(append(cells, request)...)
			cells = slices.Repeat([]any{""}, len(cells))
		}
	}
	if res.GetMore() > 0 {
		fmt.Fprintf(table, "%d more: --limit 0 shows all\n", res.GetMore())
	}
	if res.GetDropped() > 0 {
		fmt.Fprintf(table, "%d older entries were evicted and remain only in the nodes' logs\n", res.GetDropped())
	}
	return res, table.Flush()
}

type whoamiCommand struct {
	statusFlags `embed:""`
}

func (c *whoamiCommand) report(ctx context.Context, std streams) (any, error) {
	id, err := c.cluster.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}
	list := func(items []string, empty string) string { return oneLine(cmp.Or(strings.Join(items, ", "), empty)) }
	fmt.Fprintf(std.out, "name     %s\ntenant   %s\nmay      %s\nkinds    %s\ntenants  %s\n",
		oneLine(id.GetName()), oneLine(id.GetTenant()), list(id.GetMay(), ""), list(id.GetKinds(), "all"), list(id.GetTenants(), "its own"))
	if id.GetRule() != 0 {
		fmt.Fprintf(std.out, "rule     %d\n", id.GetRule())
	}
	if id.GetExpires() != 0 {
		fmt.Fprintf(std.out, "expires  %s\n", time.Unix(id.GetExpires(), 0).UTC().Format(time.RFC3339))
	}
	if id.GetOpen() {
		fmt.Fprintln(std.out, "this node has no token file: every caller has all permissions")
	}
	return id, nil
}
