// Package disk monitors the free space on a node's data disk, and measures its sync latency.
package disk
