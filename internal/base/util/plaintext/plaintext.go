// Package plaintext decides where data may travel without verified TLS.
package plaintext

import (
	"net"
	"strings"
)

// IsLoopback reports whether a host name or an IP address is that of this machine's loopback interface. It resolves no
// name, because the answer could differ when the connection is made.
func IsLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
