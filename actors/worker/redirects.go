package worker

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
)

// maxRedirects is the limit of net/http, which applies only to a client without a policy of its own.
const maxRedirects = 10

// checkRedirect returns the policy with which [SendHTTP] follows redirects. The client's own policy may be nil.
func checkRedirect(own func(*http.Request, []*http.Request) error) func(*http.Request, []*http.Request) error {
	return func(next *http.Request, via []*http.Request) error {
		if !staysAtHost(next, via) {
			maps.DeleteFunc(next.Header, func(name string, _ []string) bool { return isCredential(name) })
		}
		if own != nil {
			if err := own(next, via); err != nil {
				return err
			}
		} else if len(via) >= maxRedirects {
			return errors.New("stopped after too many redirects")
		}
		switch next.Response.StatusCode {
		case http.StatusMovedPermanently:
			if next.Method != cmp.Or(via[len(via)-1].Method, http.MethodGet) {
				return errors.New("the receiver has answered 301 Moved Permanently: send the request to this new address")
			}
		case http.StatusFound, http.StatusSeeOther:
			noteRedirect(next.Context())
		}
		return nil
	}
}

// staysAtHost reports whether all redirects have led to the first request's host, or to its subdomains.
func staysAtHost(next *http.Request, via []*http.Request) bool {
	first := "." + strings.ToLower(via[0].URL.Hostname())
	for _, r := range append([]*http.Request{next}, via...) {
		if !strings.HasSuffix("."+strings.ToLower(r.URL.Hostname()), first) {
			return false
		}
	}
	return true
}

// credentialName matches the headers that may hold a secret. net/http knows only the standard ones, and puts the
// previous URL into Referer.
var credentialName = regexp.MustCompile(`auth|cookie|credential|key|password|referer|secret|session|signature|token`)

func isCredential(header string) bool {
	header = strings.ToLower(header)
	return credentialName.MatchString(header) && !strings.Contains(header, "idempoten")
}

// redirectedKey is the key of the *atomic.Bool in a function's context that [noteRedirect] sets.
type redirectedKey struct{}

// strayRedirects counts the redirects of requests that lack their function's context. Any running call may have made them.
var strayRedirects atomic.Uint64 //nolint:gochecknoglobals // nothing else links such a request to its call

// noteRedirect records that a request was answered with 302 or 303, which receivers also send after it has taken effect.
func noteRedirect(ctx context.Context) {
	if redirected, ok := ctx.Value(redirectedKey{}).(*atomic.Bool); ok {
		redirected.Store(true)
	} else {
		strayRedirects.Add(1)
	}
}

// watchRedirects returns the context for a call, and a function that reports whether the call may have followed a 302
// or 303.
func watchRedirects(ctx context.Context) (context.Context, func() bool) {
	var redirected atomic.Bool
	stray := strayRedirects.Load()
	return context.WithValue(ctx, redirectedKey{}, &redirected), func() bool { return redirected.Load() || strayRedirects.Load() != stray }
}
