// Package restore makes a new cluster of what is left of another one: a backup, or the
// directories of a minority of its nodes.
//
// Both are a [Source] of shard files and a state of the meta group. [Run] compares the two
// ends of every lane, and writes the directory of one node that is a whole cluster, with a new
// id and a higher epoch. Further nodes join it as they join any cluster. Events, sinks and
// sources stand still until [Resume].
package restore
