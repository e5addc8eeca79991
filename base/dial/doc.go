// Package dial has helpers for gRPC clients that connect to a node. It dials host names that resolve to
// several nodes, such as a Kubernetes headless service, gives slow connections time without making calls wait for
// them, explains why a connection failed, and records whether
// a failed request was sent.
package dial
