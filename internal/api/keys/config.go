package keys

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"writ/base/credential"
)

// DefaultNodeName is the DNS name that a certificate must have to identify a node.
const DefaultNodeName = "writ-node"

// TLS names the PEM files with which a node secures all its TCP ports except the gossip port.
type TLS struct {
	Cert, Key, CA string
	// NodeName is the DNS name in nodes' certificates. It defaults to DefaultNodeName.
	NodeName string
	// Optional also allows connections without TLS, in both directions, while a cluster migrates to TLS.
	Optional bool
}

// Config says where a node's keys are. All fields are optional.
type Config struct {
	TLS TLS
	// GossipKey holds the gossip keys as text, and GossipKeyFile is the path of a file that holds them. Only
	// the keys in a file can change while the node runs.
	GossipKey, GossipKeyFile string
	Tokens                   string
	// Issuers is the path of the issuers file. IssuerKeys is the directory that keeps their last good keys.
	Issuers, IssuerKeys string
	// Listeners are all of the node's listen addresses, as configured. An empty one is not in use.
	Listeners []string
	// Insecure allows listeners beyond loopback without TLS or tokens, and allows optional TLS.
	Insecure bool
}

// checkExposure returns an error if other machines can reach a node that lacks tokens or TLS.
func (c Config) checkExposure() error {
	exposed := slices.DeleteFunc(slices.Clone(c.Listeners), func(address string) bool {
		host, _, err := net.SplitHostPort(address)
		return err != nil || credential.IsLoopback(host) // the caller reports a malformed address
	})
	var lacking []string
	if c.TLS.Cert == "" {
		lacking = append(lacking, "TLS (--tls-cert, --tls-key, --tls-ca)")
	}
	if c.Tokens == "" {
		lacking = append(lacking, "tokens (--tokens)")
	}
	if len(exposed) == 0 || len(lacking) == 0 {
		return nil
	}
	return fmt.Errorf(`the node would listen beyond loopback (%s) without %s: create credentials with "writ security init", `+
		"listen on 127.0.0.1, or give --insecure (WRIT_INSECURE) if everybody who can connect may read and change all data; see docs/operate/security.md",
		strings.Join(exposed, ", "), strings.Join(lacking, " and "))
}

// Validate returns all errors in the settings. It reads no file.
func (c Config) Validate() error {
	var errs []error
	if t := c.TLS; t != (TLS{}) && (t.Cert == "" || t.Key == "" || t.CA == "") {
		errs = append(errs, errors.New("TLS needs all of --tls-cert, --tls-key and --tls-ca"))
	}
	if !c.Insecure {
		errs = append(errs, c.checkExposure())
	}
	if c.TLS.Optional && !c.Insecure {
		errs = append(errs, errors.New("--tls-optional accepts connections in plain text: also give --insecure (WRIT_INSECURE), and remove both when all nodes and clients use TLS"))
	}
	if c.Issuers != "" && c.Tokens == "" {
		errs = append(errs, errors.New(`--issuers needs --tokens as well, so that an operator can get in while an issuer is down: create a token with "writ security token"`))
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
		return errors.New("TLS without a gossip key would leave gossip in plain text: give all nodes a --gossip-key-file (head -c 32 /dev/urandom | base64) without a line \"none\", and until then --tls-optional and --insecure")
	}
	return nil
}

// none is the line that allows unencrypted gossip if it appears in the list of gossip keys. It is used while
// a cluster migrates to its first key.
const none = "none"

// parseRing parses gossip keys, one per line. The line "none" becomes a nil key. Errors never quote a key.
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

// plainAt says how a list of gossip keys treats unencrypted gossip, which a nil key allows. It returns 0 if
// the node sends unencrypted gossip, 1 if it only accepts it, and -1 if it does neither.
func plainAt(ring [][]byte) int {
	return min(1, slices.IndexFunc(ring, func(key []byte) bool { return key == nil }))
}

// checkStep returns an error if replacing the gossip keys would cut a running node off from the others. For
// example, the node encrypts with the first key in the file. If that line is only half written, no other node
// has the key.
func checkStep(from, to [][]byte) error {
	switch {
	case plainAt(from) != plainAt(to):
		return errors.New(`a change of the line "none" takes a restart of the node`)
	case !holds(from, to[0]):
		return errors.New("the first key is new, so other nodes may not know it: first add it as the last line, on all nodes")
	}
	return nil
}
