// Command worker runs the handlers and the sink functions for a cluster.
package main

import (
	"writ/actors/worker"

	"example.com/PROJECT/kinds"
)

func main() {
	worker.Main(worker.App{
		Name:      "tickets.v1",
		Kinds:     kinds.All(),
		Functions: []worker.SinkFunction{}, // add each with worker.Function(sink, function)
	})
}
