package web

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/oauth2"

	"writ/base/syncutil"
)

// These constants set the pause after a failed token request. It doubles from firstPause to shortPause, so that calls
// resume soon after a short outage. In a long outage, it grows to a tenth of the time so far, up to longestPause.
const (
	firstPause   = time.Second
	shortPause   = 12 * time.Second
	longestPause = 5 * time.Minute
)

// outage is a series of failed token requests. All callers get its error until the next request is due.
type outage struct {
	err        error
	failures   int
	since, due time.Time
}

// extend records a failed request. Its error is reported as text, and asked is the provider's Retry-After.
func (o *outage) extend(text string, asked time.Duration) {
	now := time.Now()
	if o.failures == 0 || now.Sub(o.due) > longestPause { // without requests, nothing shows that the outage went on
		o.failures, o.since = 0, now
	}
	o.failures++
	own := max(syncutil.Backoff(o.failures, firstPause, shortPause), min(now.Sub(o.since)/10, longestPause))
	o.due = now.Add(max(own, asked))
	o.err = errors.New(text)
	if asked > own {
		o.err = fmt.Errorf("%s; the provider has asked for no request before %s", text, o.due.UTC().Format(time.RFC3339))
	}
}

// requestedPause returns the delay in the Retry-After header of a provider's refusal, or 0.
func requestedPause(err error) time.Duration {
	refusal, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return 0
	}
	return parseRetryAfter(refusal.Response.Header.Get("Retry-After"), refusal.Response.Header.Get("Date"))
}
