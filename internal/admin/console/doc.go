// Package console serves the web page for operators, and the JSON that the page asks for.
//
// It has no rights of its own. Each request becomes gRPC calls to this node with the
// browser's token, the same that the command line makes, so the node's guard admits and
// records them. The JSON belongs to the page and may change with every version.
//
// The directory page holds the files as the browser gets them. They only show: what an
// explanation says and what a verb would change is worked out in Go, by package tend.
package console
