// Package catalogjson renders query results as JSON, identically over HTTP and on the command line.
// Protobuf's own JSON would write versions as strings, unlike every other response of Writ.
package catalogjson
