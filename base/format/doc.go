// Package format versions everything that nodes store or send to each other: log entries, shard files, meta
// group commands and the connection handshake. One number covers all of them, which makes rolling upgrades
// possible.
//
// The meta group stores the cluster's active format. Nodes write that format and nothing newer. They read
// every format from [Base] to [Max], and refuse a newer one with a [NewerError]. Nodes of two versions can
// therefore run side by side, and a node can be rolled back, until an operator raises the active format.
//
// No node writes a format below [Oldest]. A cluster with such a format raises itself at its first start. Package former
// has the numbers that the readers of its data need.
//
// The build tag "next" simulates the next version, to test rolling upgrades before it exists. Such a binary
// reads one more format, and writes a record type of its own ([Note]) once that format is active.
package format
