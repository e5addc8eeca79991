// Package all lists the connectors that come with Writ.
package all

import (
	"writ/connectors"
	"writ/connectors/httpcall"
	"writ/connectors/kafka"
	"writ/connectors/mail"
	"writ/connectors/nats"
	"writ/connectors/postgres"
	"writ/connectors/redis"
	"writ/connectors/s3"
	"writ/connectors/webhook"
)

// Connectors returns the built-in connectors, keyed by their names in a sink's definition.
func Connectors() map[string]connectors.Open {
	return map[string]connectors.Open{
		"http":     httpcall.Open,
		"kafka":    kafka.Open,
		"mail":     mail.Open,
		"nats":     nats.Open,
		"postgres": postgres.Open,
		"redis":    redis.Open,
		"s3":       s3.Open,
		"webhook":  webhook.Open,
	}
}
