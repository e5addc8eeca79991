// Package console serves the web console for operators, and the JSON that the page requests.
//
// The console has no permissions of its own. It turns each request into gRPC calls to this node, using the
// browser's token. These are the same calls that the command line makes, so they are authorized and audited
// in the same way. The JSON is private to the page and may change in any release.
//
// The static files are in the subdirectory "page". They only render the data: internal/tools/adminclient computes
// explanations and plans. The page uses no framework, so that "go build" remains the only build step.
package console
