// Package truncate shortens text that is stored or sent in a protobuf string, which must be valid UTF-8.
package truncate
