// Package internal is the root of Writ's private packages, and has no code of its own. A command is
// authorized and routed in api/gateway, admitted in localnode, executed in writ/actors, replicated in
// writ/persistence/replica, stored in writ/persistence, and backed up by backup.
//
//	api/        gRPC and HTTP APIs: authorization, routing, queries
//	localnode/  admission control, readiness and the routing table of one node
//	admin/      admin services, their client, the web console, the audit log
//	backup/     backups, log archiving and restore
//	export/     states, tables and journals as JSON lines
//	security/   TLS, gossip keys and token files
//	telemetry/  metrics and traces
//	verify/     the consistency check behind "writ audit"
//	journal/    journals and the read models that are computed from them
//	crashloop/  detection of handlers that crash the process
//	platform/   disk, memory and operating system
//	util/       small utilities that know nothing about the cluster
//
// The other packages define shared encodings, or implement one subcommand. .golangci.yml says which package
// may import which.
package internal
