// Package header names the gRPC metadata and HTTP headers of Writ's API.
package header

import (
	"slices"
	"strings"
)

// The names are in lower case, as gRPC requires.
const (
	// Key carries a command's idempotency key.
	Key = "idempotency-key"
	// KeyBytes carries a binary idempotency key. gRPC allows any bytes under a name that ends in "-bin".
	KeyBytes = "idempotency-key-bin"
	// Replayed marks an answer that repeats a stored outcome.
	Replayed = "idempotency-replayed"
	// Trace carries the W3C trace context.
	Trace = "traceparent"
	// Tenant names the tenant of a call. It is escaped as in a URL, because metadata must be ASCII.
	// In an answer, it names the tenant for which the call has acted.
	Tenant = "writ-tenant"
	// ExpectedTenant has a call refused unless it acts for this tenant. It selects nothing, and is escaped like Tenant.
	ExpectedTenant = "writ-expected-tenant"
	// Kind asks gRPC reflection for the messages as one kind defines them. It is escaped like Tenant.
	Kind = "writ-kind"
	// Hop marks an admin operation that another node has forwarded. The forwarding node has already written
	// the operation to the audit log, so the receiver does not.
	Hop = "writ-forwarded"
	// From carries the original caller's address when a part of this process, such as the console,
	// makes a call on that caller's behalf.
	From = "writ-from"
)

// Folded reports whether a header's value looks like one value repeated with commas, as in "k1, k1". Proxies
// and clients may join duplicate headers in that way, so it is unclear whether "k1" or "k1, k1" was meant.
func Folded(value string) bool {
	if !strings.Contains(value, ",") {
		return false
	}
	parts := strings.Split(value, ",")
	for i := range parts {
		parts[i] = strings.Trim(parts[i], " \t")
	}
	for period := 1; period <= len(parts)/2; period++ { // the repeated value may contain commas itself
		if len(parts)%period == 0 && slices.Equal(parts[period:], parts[:len(parts)-period]) {
			return true
		}
	}
	return false
}
