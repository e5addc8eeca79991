package credential

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// This file decides where data may travel without verified TLS.

// IsLoopback reports whether a host name or an IP address is that of this machine's loopback interface. It resolves no
// name, because the answer could differ when the connection is made.
func IsLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// Proxy is like [http.ProxyFromEnvironment], which would send "LOCALHOST" to the proxy although [IsLoopback] accepts it.
func Proxy(req *http.Request) (*url.URL, error) {
	if IsLoopback(req.URL.Hostname()) {
		return nil, nil
	}
	return http.ProxyFromEnvironment(req)
}

// Verifies reports whether a connection with the given configuration checks who the server is. Nil means no TLS.
func Verifies(config *tls.Config) bool {
	return config != nil && (!config.InsecureSkipVerify || config.VerifyConnection != nil || config.VerifyPeerCertificate != nil)
}

// CheckTransport returns an error if a token would leave this machine without verified TLS. The addresses are host:port.
// The function get takes the place of config unless it is nil. The error ends with the advice.
func CheckTransport(addresses []string, config *tls.Config, get func() *tls.Config, advice string) error {
	if get != nil {
		config = get()
	}
	for _, address := range addresses {
		if host, _, _ := net.SplitHostPort(address); !IsLoopback(host) && !Verifies(config) {
			return fmt.Errorf("the token would be sent to %s without verified TLS: %s", address, advice)
		}
	}
	return nil
}
