package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"writ/base/textutil"
	"writ/internal/tools/credentials"
)

const (
	// secureOverride is the Compose file that runs a cluster with the credentials in composeCredentials.
	secureOverride     = "docker-compose.secure.yml"
	composeCredentials = "writ-credentials"
)

// securityInitCommand creates credentials. It needs no cluster.
type securityInitCommand struct {
	Nodes       words  `arg:"" name:"node" help:"A node's name, as NAME or NAME=ADDRESS,ADDRESS. Its certificate is valid for its name, for these host names and IP addresses, and for loopback."`
	Dir         string `default:"writ-credentials" help:"Directory of the credentials. If it has some, only the nodes' certificates are added."`
	Tenant      string `help:"Tenant of the tokens. Default: default, which has all data from before a cluster had tokens."`
	Renew       bool   `help:"Replace the nodes' certificates and their keys. A node without addresses keeps those that it has."`
	reportFlags `embed:""`
}

func (c *securityInitCommand) report(_ context.Context, std streams) (any, error) {
	nodes, err := credentials.ParseNodes(c.Nodes)
	if err != nil {
		return nil, usage("%w", err)
	}
	plan, err := credentials.Prepare(credentials.Request{Dir: c.Dir, Nodes: nodes, Tenant: c.Tenant, Renew: c.Renew}, time.Now())
	if err != nil {
		return nil, usage("%w", err)
	}
	changed, err := credentials.HideFromDocker(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("cannot keep the credentials out of Docker's build context: %w", err)
	}
	for _, file := range changed {
		fmt.Fprintf(std.err, "added the directory to %s\n", file)
	}
	if err := plan.Write(); err != nil {
		return nil, err
	}
	c.printSummary(std.out, plan, nodes)
	return plan, nil
}

func (c *securityInitCommand) printSummary(w io.Writer, plan *credentials.Plan, nodes []credentials.Node) {
	var names []string
	for _, node := range nodes {
		names = append(names, node.Name)
	}
	what := "the certificates of " + strings.Join(names, ", ")
	if plan.New {
		what = "a CA, a gossip key, tokens and " + what
	}
	fmt.Fprintf(w, "Wrote %s into %q. The certificates expire on %s.\n\n", what, c.Dir, plan.Expires.Format(time.DateOnly))
	_, noOverride := os.Stat(secureOverride)
	switch {
	case c.Renew:
		fmt.Fprintf(w, "Copy each node's directory in %s to its machine, unless the node reads it from here. Nodes reload it within two seconds. Then check them:\n\n", c.path("nodes"))
	case noOverride == nil && filepath.Clean(c.Dir) == composeCredentials:
		fmt.Fprintf(w, "Start the cluster:\n\n  docker-compose -f docker-compose.yml -f %s up -d\n\nThen check it:\n\n", secureOverride)
	default:
		c.printServe(w, names[0])
	}
	host := "127.0.0.1"
	if len(nodes[0].Addresses) > 0 {
		host = nodes[0].Addresses[0]
	}
	fmt.Fprint(w, textutil.NativeShell().SetVariables(
		"WRIT_ADDR", net.JoinHostPort(host, "7400"),
		"WRIT_CA", filepath.Join(c.Dir, credentials.CACert),
		"WRIT_TOKEN_FILE", filepath.Join(c.Dir, credentials.TokenFile("operator"))))
	fmt.Fprintln(w, "  writ security status --wait 60s")
}

func (c *securityInitCommand) printServe(w io.Writer, node string) {
	fmt.Fprintf(w, `Copy public/, cluster/ and its own directory in nodes/ to each node's machine, into a directory that only the node's user can enter.
Never copy ca.key or tokens/. Add these flags to "writ serve", here for %s:

  --tls-ca %s --tls-cert %s --tls-key %s --gossip-key-file %s --tokens %s

If the cluster is new, form it with "writ cluster init". Then check it:

`, node, c.path(credentials.CACert), c.path(credentials.NodeCert(node)), c.path(credentials.NodeKey(node)), c.path(credentials.GossipKey), c.path(credentials.TokenTable))
}

// path returns a file of the credentials as a word for a shell.
func (c *securityInitCommand) path(file string) string {
	return shellWord(filepath.ToSlash(filepath.Join(c.Dir, file)))
}
