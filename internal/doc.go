// Package internal is the root of the layers above the actors, and has no code of its own. Each directory imports
// only the ones below it:
//
//	tools/     the logic of the command line and the web console
//	node/      the parts of one node, joined: readiness, admin services, telemetry
//	services/  work on the stores and the meta state: queries, jobs, sources, the audit, backups
//	api/       the gRPC and HTTP APIs: authentication, admission, routing, TLS
package internal
