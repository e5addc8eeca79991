package keys

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
)

// DefaultNodeName is the DNS name that makes a certificate a node's.
const DefaultNodeName = "writ-node"

// TLS names the files, in PEM, with which a node secures all its TCP ports but that of gossip.
type TLS struct {
	Cert, Key, CA string
	// NodeName is DefaultNodeName if empty.
	NodeName string
	// Optional also takes and makes plain connections, while a cluster changes over.
	Optional bool
}

// Config says where a node's keys are. Everything may be left out.
type Config struct {
	TLS TLS
	// GossipKey stands for the content of a GossipKeyFile that never changes.
	GossipKey, GossipKeyFile string
	Tokens                   string
	// Listeners are the node's TCP addresses for callers and other nodes, as configured.
	Listeners []string
}

// exposure warns if other machines can reach a node that lacks tokens or TLS.
func (c Config) exposure() (warnings []string) {
	exposed := strings.Join(slices.DeleteFunc(slices.Clone(c.Listeners), isLoopback), ", ")
	if exposed == "" {
		return nil
	}
	if c.Tokens == "" {
		warnings = append(warnings, "no tokens are required, and the node listens beyond loopback ("+exposed+
			"): anyone who can connect can send commands, change the cluster and copy all data; set --tokens, see docs/operate/security.md")
	}
	if c.TLS.Cert == "" {
		warnings = append(warnings, "TLS is off, and the node listens beyond loopback ("+exposed+
			"): traffic can be read, and anyone who can connect can pose as a node; set --tls-cert, --tls-key and --tls-ca, see docs/operate/security.md")
	}
	return warnings
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// Validate names everything that is wrong with the settings. It reads no file.
func (c Config) Validate() error {
	var errs []error
	if t := c.TLS; t != (TLS{}) && (t.Cert == "" || t.Key == "" || t.CA == "") {
		errs = append(errs, errors.New("TLS needs all of --tls-cert, --tls-key and --tls-ca"))
	}
	switch {
	case c.GossipKey != "" && c.GossipKeyFile != "":
		errs = append(errs, errors.New("--gossip-key and --gossip-key-file are both set: leave one out"))
	case c.GossipKey != "":
		_, err := parseRing(c.GossipKey)
		errs = append(errs, err)
	case c.GossipKeyFile == "":
		errs = append(errs, c.checkPlainGossip())
	}
	return errors.Join(errs...)
}

func (c Config) checkPlainGossip() error {
	switch {
	case c.Tokens != "":
		return errors.New("tokens without a gossip key: give all nodes one (head -c 32 /dev/urandom | base64), and no line \"none\"; they prove themselves to each other with it, and without it whoever reaches the gRPC port could speak as a node, for every tenant")
	case c.TLS.Cert != "" && !c.TLS.Optional:
		return errors.New("TLS without a gossip key would leave gossip in plain text: give all nodes a --gossip-key-file (head -c 32 /dev/urandom | base64) without a line \"none\", and until then --tls-optional")
	}
	return nil
}

// none stands among the gossip keys for plain text, while a cluster gets its first key.
const none = "none"

// parseRing reads gossip keys, one on each line; none becomes nil. Errors never quote a key.
func parseRing(text string) (ring [][]byte, err error) {
	for i, line := range strings.Split(strings.ReplaceAll(text, "\ufeff", ""), "\n") {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		key, err := base64.StdEncoding.DecodeString(line)
		switch {
		case line == "":
			continue
		case strings.EqualFold(line, none):
			key = nil
		case err != nil || len(key) != 16 && len(key) != 24 && len(key) != 32:
			return nil, fmt.Errorf("gossip key, line %d: give 16, 24 or 32 random bytes in base64, e.g. from: head -c 32 /dev/urandom | base64", i+1)
		}
		if !holds(ring, key) {
			ring = append(ring, key)
		}
	}
	if len(ring) == 0 || len(ring) == 1 && ring[0] == nil {
		return nil, errors.New("the list of gossip keys is empty")
	}
	return ring, nil
}

func holds(ring [][]byte, key []byte) bool {
	return slices.ContainsFunc(ring, func(k []byte) bool { return bytes.Equal(k, key) })
}

// plainAt is 0 if plain text is sent, 1 if it is only taken, and else -1.
func plainAt(ring [][]byte) int {
	return min(1, slices.IndexFunc(ring, func(key []byte) bool { return key == nil }))
}

// checkStep refuses a change that would cut a running node off, as a line that is half written can.
func checkStep(from, to [][]byte) error {
	switch {
	case plainAt(from) != plainAt(to):
		return errors.New(`a change of the line "none" takes a restart of the node`)
	case !holds(from, to[0]):
		return errors.New("the first key is new, so other nodes may not know it: first add it as the last line, on all nodes")
	}
	return nil
}
