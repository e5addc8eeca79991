// Package lineage describes a cluster's place among the clusters that were restored from one another.
//
// A lineage begins with a cluster that started empty. Every restore or forced recovery adds a
// cluster with a higher epoch, which replaces all earlier ones once an operator resumes it.
package lineage
