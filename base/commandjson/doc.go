// Package commandjson parses commands from JSON in a file, a flag, a request or a source's record. It
// refuses ambiguous input and says how to fix it.
package commandjson
