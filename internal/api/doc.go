// Package api groups the packages through which requests reach a node. Package gateway authenticates,
// authorizes and routes every call. Package httpapi translates HTTP and JSON into gateway calls. Package
// query lists and watches entities. Packages dial and mux are the gRPC transport that clients and nodes
// share. Package mesh routes around broken links between nodes.
package api
