// Package sagas holds four sagas: an order, a trip, a group of trips and a refund. The directories python and
// typescript have them in those languages, and README.md runs them.
package sagas

//go:generate go run writ/cmd/protogen proto
