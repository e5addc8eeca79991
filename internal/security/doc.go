// Package security groups transport security and secrets. tlsnet puts TLS on all ports, and keys loads and
// rotates certificates, gossip keys and tokens. Package internal/api/auth authorizes calls.
package security
