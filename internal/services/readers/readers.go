// Package readers lists the readers of sources that come with Writ.
package readers

import (
	"writ/connectors/kafka"
	"writ/connectors/postgres"
	"writ/internal/services/source"
)

// All returns the readers of Kafka topics and PostgreSQL tables.
func All() source.Readers {
	return source.Readers{Kafka: kafka.OpenReader, Postgres: postgres.OpenReader, PostgresByTxid: postgres.OpenTxidReader}
}
