//go:build !linux || race

package socket

import "net"

// direct changes nothing here. The race detector needs package net's system calls to see that a write precedes
// its read.
func direct(conn net.Conn) net.Conn { return conn }
