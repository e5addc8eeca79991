// Package all lists the connectors that come with Writ.
package all

import (
	"writ/connectors"
	"writ/connectors/httpcall"
	"writ/connectors/kafka"
	"writ/connectors/postgres"
	"writ/connectors/webhook"
)

// Connectors are the built-in connectors, by their names in a sink's definition.
func Connectors() map[string]connectors.Open {
	return map[string]connectors.Open{
		"http":     httpcall.Open,
		"kafka":    kafka.Open,
		"postgres": postgres.Open,
		"webhook":  webhook.Open,
	}
}
