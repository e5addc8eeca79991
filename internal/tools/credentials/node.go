package credentials

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

var (
	// nodeName matches the values of "writ serve --id".
	nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)
	hostName = regexp.MustCompile(`^(\*\.)?[A-Za-z0-9_][A-Za-z0-9_-]{0,62}(\.[A-Za-z0-9_][A-Za-z0-9_-]{0,62})*$`)
	// dottedNumbers matches a mistyped IPv4 address, which would pass for a host name.
	dottedNumbers = regexp.MustCompile(`^[0-9]+(\.[0-9]+)+$`)
)

// Node is a node that gets a certificate.
type Node struct {
	Name string
	// Addresses are the host names and IP addresses by which clients call the node.
	Addresses []string
}

// ParseNodes parses arguments of the form NAME or NAME=ADDRESS,ADDRESS.
func ParseNodes(args []string) ([]Node, error) {
	var nodes []Node
	for _, arg := range args {
		node, err := parseNode(arg)
		if err != nil {
			return nil, fmt.Errorf("%.80q: %w", arg, err)
		}
		// Some file systems ignore the case of directories' names.
		if slices.ContainsFunc(nodes, func(n Node) bool { return strings.EqualFold(n.Name, node.Name) }) {
			return nil, fmt.Errorf("node %s is named twice: separate its addresses with commas, as in %[1]s=HOST,10.0.0.1", node.Name)
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

func parseNode(arg string) (Node, error) {
	name, addresses, hasAddresses := strings.Cut(arg, "=")
	if !nodeName.MatchString(name) {
		return Node{}, errors.New("a node's name has up to 63 letters, digits, dots, hyphens and underscores; give each node as an argument of its own, as in: n1=host1,10.0.0.1 n2=host2")
	}
	node := Node{Name: name}
	if !hasAddresses {
		return node, nil
	}
	for address := range strings.SplitSeq(addresses, ",") {
		address = strings.TrimSuffix(strings.Trim(address, " []"), ".")
		if _, err := netip.ParseAddr(address); err != nil && !isHostName(address) {
			return Node{}, fmt.Errorf("%.80q is neither an IP address nor a host name in ASCII: write it without a scheme or a port", address)
		}
		node.Addresses = append(node.Addresses, address)
	}
	return node, nil
}

func isHostName(text string) bool {
	return len(text) <= 253 && hostName.MatchString(text) && !dottedNumbers.MatchString(text)
}
