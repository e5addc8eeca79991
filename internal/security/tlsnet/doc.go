// Package tlsnet puts TLS under all of a node's TCP ports, with one set of certificates that
// can be exchanged at any time.
//
// A node is whoever shows a certificate that a trusted authority has issued for the nodes'
// name. Addresses play no part, since they change. Clients are not asked for a certificate.
//
// A port tells TLS from plain text by the first byte. While TLS is optional it takes both, and
// a node that speaks no TLS is dialled without it: so a running cluster can change over.
package tlsnet
