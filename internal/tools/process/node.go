package process

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
)

// AddrsPerNode is the number of addresses on which a node listens.
const AddrsPerNode = 4

// Addrs are a node's addresses, as host:port.
type Addrs struct{ GRPC, HTTP, Gossip, Raft string }

// AddrsOf assigns the first addresses of a list in the order of the fields.
func AddrsOf(list []string) Addrs { return Addrs{list[0], list[1], list[2], list[3]} }

// NodeConfig holds the settings that place a node in its cluster.
type NodeConfig struct {
	ID, Dir, Cluster string
	Addrs
	InitialNodes, Join []string
}

// Layout returns the settings of a new cluster's nodes n1, n2 and so on, one for every [AddrsPerNode] addresses. Their
// data directories are in dir.
func Layout(cluster, dir string, addrs []string) (nodes []NodeConfig) {
	var ids, gossip []string
	for own := range slices.Chunk(addrs, AddrsPerNode) {
		id := fmt.Sprint("n", len(nodes)+1)
		n := NodeConfig{ID: id, Dir: filepath.Join(dir, id), Cluster: cluster, Addrs: AddrsOf(own)}
		nodes, ids, gossip = append(nodes, n), append(ids, id), append(gossip, n.Gossip)
	}
	for i := range nodes {
		nodes[i].InitialNodes, nodes[i].Join = ids, gossip
	}
	return nodes
}

// Args returns the subcommand "serve" with the flags for these settings, followed by the given flags.
func (c NodeConfig) Args(flags ...string) []string {
	args := []string{"serve", "--id", c.ID, "--dir", c.Dir, "--cluster", c.Cluster, "--grpc", c.GRPC, "--http", c.HTTP, "--gossip", c.Gossip, "--raft", c.Raft}
	if len(c.InitialNodes) > 0 {
		args = append(args, "--initial-nodes", strings.Join(c.InitialNodes, ","))
	}
	if len(c.Join) > 0 {
		args = append(args, "--join", strings.Join(c.Join, ","))
	}
	return append(args, flags...)
}

// Ready returns nil if the node is ready, and otherwise the reason.
func (c NodeConfig) Ready(ctx context.Context) error {
	reason, err := Get(ctx, DirectClient(), "http://"+c.HTTP+"/readyz")
	switch {
	case err == nil:
		return nil
	case reason == "":
		return fmt.Errorf("node %s does not answer: %w", c.ID, err)
	}
	return fmt.Errorf("node %s is not ready: %s", c.ID, reason)
}

// DirectClient returns an HTTP client that ignores HTTP_PROXY. It uses a new connection for each request, because the
// process behind an address can change.
func DirectClient() *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
}

// Get returns the body of a response, and an error unless its status is 200.
func Get(ctx context.Context, client *http.Client, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	res, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s", url, res.Status)
	}
	return string(body), err
}

// Throwaway returns the variables that make empty nodes form a cluster, on any address. Unlike the flags, they also suit
// the last release, which ignores them.
func Throwaway() []string { return []string{"WRIT_INIT=true", "WRIT_INSECURE=true"} }

// Node runs "writ serve" for a [Throwaway] cluster, unless Env says otherwise. Changes to its fields take effect at the next start.
type Node struct {
	NodeConfig
	Binary     string
	Flags, Env []string
	Log        string
	// Wrapper is a command that runs the rest of its arguments, for example in a cgroup, a namespace or a container.
	Wrapper []string
	// Process is the latest process, or nil.
	*Process
}

// Start starts the node. It does not wait until the node is ready.
func (n *Node) Start() (err error) {
	n.Process, err = Start(Command{Args: slices.Concat(n.Wrapper, []string{n.Binary}, n.Args(n.Flags...)), Env: append(Throwaway(), n.Env...), Log: n.Log})
	return err
}
