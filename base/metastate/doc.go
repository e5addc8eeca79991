// Package metastate changes the meta state, and reads the cluster's lineage from it.
package metastate
