// Package restore creates a new cluster from a backup, or from the data directories of a minority of a
// lost cluster's nodes.
//
// Both are a [Source] of shard files and a state of the meta group. [Run] compares the two
// ends of every lane, and writes the directory of one node that is a whole cluster, with a new
// id and a higher epoch. Further nodes join it as they join any cluster. Events, sinks and
// sources stand still until [Resume].
package restore
