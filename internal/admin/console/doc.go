// Package console serves the web console for operators, and the JSON that it requests.
//
// The console has no permissions of its own. Each request becomes gRPC calls to this node with the
// browser's token, the same calls that the command line makes, so they are authorized and audited in
// the same way. The JSON is private to the page and may change in any release.
//
// The directory page holds the static files. They only render: internal/admin/client computes
// explanations and previews.
package console
