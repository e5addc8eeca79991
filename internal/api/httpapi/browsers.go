package httpapi

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"writ/base/model"
)

// Browsers says which web pages may call the API. The check is needed even on a trusted network, because any
// page can make a browser inside that network send requests.
type Browsers struct {
	// Origins lists the origins of the allowed pages, such as https://shop.example. The entry "*" allows all.
	Origins []string
	// Hosts are the host names under which the node may be called, besides localhost and IP addresses. If the
	// node has tokens, every name is accepted.
	Hosts []string
	// Tokens is set if every caller needs a token.
	Tokens bool
}

// Validate returns all errors in the settings.
func (b Browsers) Validate() error {
	var errs []error
	for _, origin := range b.Origins {
		switch {
		case origin == "*" && !b.Tokens:
			errs = append(errs, errors.New(`http origin "*" would let every website send commands: name the origins, or give --tokens`))
		case origin != "*" && normalOrigin(origin) == "":
			errs = append(errs, fmt.Errorf("http origin %q: give a scheme, a host and optionally a port, such as https://shop.example or http://localhost:3000", origin))
		}
	}
	for _, host := range b.Hosts {
		if strings.ContainsAny(host, "/*") {
			errs = append(errs, fmt.Errorf("http host %q: give one name alone, such as writ.internal", host))
		}
	}
	return errors.Join(errs...)
}

// normalOrigin returns an origin in the form that browsers send, or "" if the text is not an origin.
func normalOrigin(text string) string {
	text = strings.TrimSuffix(strings.ToLower(strings.TrimSpace(text)), "/")
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || strings.Contains(text, "*") || text != u.Scheme+"://"+u.Host {
		return ""
	}
	return strings.TrimSuffix(text, map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
}

func normalHost(host string) string {
	return strings.TrimSuffix(strings.ToLower((&url.URL{Host: strings.TrimSpace(host)}).Hostname()), ".")
}

// admit refuses a request that may come from a page that is not allowed. For an allowed page, it sets the
// CORS headers.
func (b Browsers) admit(w http.ResponseWriter, r *http.Request) error {
	if err := b.admitHost(r); err != nil {
		return err
	}
	h := w.Header()
	h.Set("Vary", "Origin")
	origin := r.Header.Get("Origin")
	// Allow a request without an Origin header. Browsers omit it only for GET and HEAD, and a page of another
	// origin cannot read those responses.
	if origin == "" {
		return nil
	}
	if !slices.ContainsFunc(b.Origins, func(o string) bool { return o == "*" || normalOrigin(o) == origin }) {
		return model.Errorf(model.Denied, "pages from %.255q may not call this node: add that origin to --http-origins", origin)
	}
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", replayedHeader+", Retry-After, "+entityHeader+", "+echoedKeyHeader+", "+tenantHeader)
	if r.Method == http.MethodOptions {
		h.Set("Access-Control-Allow-Methods", "GET, POST")
		h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
		h.Set("Access-Control-Max-Age", "600")
	}
	return nil
}

func (b Browsers) admitHost(r *http.Request) error {
	// Refuse an unknown host name, to prevent DNS rebinding. In that attack, a site points its own name at
	// this node, so the browser sees no cross-origin request. Only the Host header reveals the attack.
	if host := normalHost(r.Host); !b.Tokens && !b.knows(host) {
		return model.Errorf(model.Denied, "the node has no tokens and does not know the name %.255q: call it by its IP address, or add the name to --http-hosts", host)
	}
	return nil
}

func (b Browsers) knows(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || host == "localhost" || slices.ContainsFunc(b.Hosts, func(h string) bool { return normalHost(h) == host })
}
