package rpc

import (
	"slices"
	"strings"
)

// This file names the gRPC metadata and HTTP headers of Writ's API.

// The names are in lower case, as gRPC requires.
const (
	// KeyHeader carries a command's idempotency key.
	KeyHeader = "idempotency-key"
	// KeyBytesHeader carries a binary idempotency key. gRPC allows any bytes under a name that ends in "-bin".
	KeyBytesHeader = "idempotency-key-bin"
	// ReplayedHeader marks an answer that repeats a stored outcome.
	ReplayedHeader = "idempotency-replayed"
	// TraceHeader carries the W3C trace context.
	TraceHeader = "traceparent"
	// TenantHeader names the tenant of a call. It is escaped as in a URL, because metadata must be ASCII.
	// In an answer, it names the tenant for which the call has acted.
	TenantHeader = "writ-tenant"
	// ExpectedTenantHeader has a call refused unless it acts for this tenant. It selects nothing, and is escaped like Tenant.
	ExpectedTenantHeader = "writ-expected-tenant"
	// KindHeader asks gRPC reflection for the messages as one kind defines them. It is escaped like Tenant.
	KindHeader = "writ-kind"
	// HopHeader marks an admin operation that another node has forwarded. The forwarding node has already written
	// the operation to the audit log, so the receiver does not.
	HopHeader = "writ-forwarded"
	// FromHeader carries the original caller's address when a part of this process, such as the console,
	// makes a call on that caller's behalf.
	FromHeader = "writ-from"
)

// IsFolded reports whether a header's value looks like one value repeated with commas, as in "k1, k1". Proxies
// and clients may join duplicate headers in that way, so it is unclear whether "k1" or "k1, k1" was meant.
func IsFolded(value string) bool {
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
