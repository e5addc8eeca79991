// Package format versions everything that nodes store or send to each other: log entries, shard files,
// meta group commands and the connection handshake. One number covers all of them, which makes rolling
// upgrades possible.
//
// A cluster has an active format, kept in the meta group. What writes, writes the
// active format and nothing newer; what reads, reads every format from [Base] to
// [Max], and refuses by name what is newer. So nodes of two versions work side by
// side, and a node can go back to the older version, until an operator raises the
// active format.
//
// The build tag "next" makes a program of the next version: it reads one format
// more, and writes a record of its own ([Note]) once that format is active. It is
// how rolling upgrades are tested before there is a next version.
package format
