package keys

import (
	"fmt"
	"slices"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// These values of NodeKeys.tls say how a node uses TLS.
const (
	off      = "off"
	optional = "optional"
	required = "required"
)

// compare finds the differences and problems in the nodes' reports. A node that did not answer is listed as a
// problem and left out of the comparison.
func compare(nodes []*nodev1.NodeKeys) *nodev1.KeysResponse {
	type keys = *nodev1.NodeKeys
	res := &nodev1.KeysResponse{Nodes: nodes}
	answered := slices.DeleteFunc(slices.Clone(nodes), func(n keys) bool { return n.GetTls() == "" })
	secure := slices.DeleteFunc(slices.Clone(answered), func(n keys) bool { return n.GetTls() == off })
	res.Problems = slices.Concat(
		differ("their use of TLS", answered, keys.GetTls),
		differ("the authorities that they trust", secure, func(n keys) string { return fmt.Sprint(n.GetAuthorities()) }),
		differ("the authority of their certificates", secure, keys.GetIssuer),
		differ("their gossip keys", answered, func(n keys) string { return fmt.Sprint(n.GetGossipKeys()) }),
		differ("their tokens", answered, func(n keys) string { return string(n.GetTokensHash()) }),
		differ("their issuers", answered, func(n keys) string { return string(n.GetIssuersHash()) }),
	)
	if slices.ContainsFunc(answered, func(n keys) bool { return n.GetTls() == optional }) {
		res.Unfinished = append(res.Unfinished, "plain connections are still accepted: once all nodes and clients use TLS, restart the nodes without --tls-optional")
	}
	if slices.ContainsFunc(answered, func(n keys) bool { return len(n.GetGossipKeys()) > 1 }) {
		res.Unfinished = append(res.Unfinished, "more than one gossip key is accepted: put the new one first, and after that remove the old one")
	}
	res.HalfChanged = len(res.GetProblems())+len(res.GetUnfinished()) > 0
	for _, n := range nodes {
		n.TokensHash, n.IssuersHash = nil, nil
		if n.GetExpires() != 0 && n.GetExpires() < time.Now().Unix() {
			n.Problems = append(n.Problems, "its certificate has expired, and no new connection can be made: replace it")
		}
		for _, problem := range n.GetProblems() {
			res.Problems = append(res.Problems, n.GetNode()+": "+problem)
		}
		for _, warning := range n.GetWarnings() {
			res.Warnings = append(res.Warnings, n.GetNode()+": "+warning)
		}
	}
	return res
}

func differ(in string, nodes []*nodev1.NodeKeys, valueOf func(*nodev1.NodeKeys) string) []string {
	var values, groups []string
	for _, n := range nodes {
		if at := slices.Index(values, valueOf(n)); at >= 0 {
			groups[at] += ", " + n.GetNode()
		} else {
			values, groups = append(values, valueOf(n)), append(groups, n.GetNode())
		}
	}
	if len(groups) < 2 {
		return nil
	}
	return []string{fmt.Sprintf("half changed: nodes differ in %s: %s", in, strings.Join(groups, " against "))}
}
