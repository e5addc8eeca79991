// Package api groups the packages through which requests reach a node. gateway authenticates,
// authorizes and routes every call. httpapi translates HTTP and JSON into gateway calls, query lists
// and watches entities, and dial and mux are the gRPC transport that clients and nodes share. mesh
// routes around broken links between nodes.
package api
