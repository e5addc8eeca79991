// Package timerqueue finds the durable timers of a shard that are due, and passes them to their entities.
package timerqueue
