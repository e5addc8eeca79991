package web

import (
	"cmp"
	"net/http"
	"strconv"
	"time"
)

// longest caps the delay, so that one wrong header cannot stop a sink for days.
const longest = time.Hour

// parseRetryAfter returns the delay in a Retry-After header, or 0. A date counts from the server's own Date header, because
// the two clocks may differ.
func parseRetryAfter(header, date string) time.Duration {
	if seconds, err := strconv.ParseFloat(header, 64); err == nil && seconds > 0 {
		return time.Duration(min(seconds, longest.Seconds()) * float64(time.Second))
	}
	if at, err := http.ParseTime(header); err == nil {
		now, _ := http.ParseTime(date)
		return min(max(at.Sub(cmp.Or(now, time.Now())), 0), longest)
	}
	return 0
}
