// Package admission defines the calls that pass through the entity runtime, and the gauges that limit
// how many of them are in progress.
package admission
