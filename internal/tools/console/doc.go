// Package console serves the web console for operators, and the JSON that the page requests.
//
// The console has no permissions of its own. It turns each request into gRPC calls to this node, using the
// browser's token. These are the same calls that the command line makes, so they are authorized and audited
// in the same way. The JSON is private to the page and may change in any release.
//
// The static files are in the subdirectory "page". They only render the data; internal/tools/adminclient computes
// explanations and previews.
//
// The page uses no framework, so that "go build" remains the only build step. An action sends the list of its preview
// and not a filter, which could match lanes that the operator has not seen.
package console
