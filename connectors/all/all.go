// Package all lists the connectors that come with Writ.
package all

import "writ/connectors"

// Connectors are the built-in connectors, by their names in a sink's definition.
func Connectors() map[string]connectors.Open {
	return map[string]connectors.Open{}
}
