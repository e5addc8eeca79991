// Package system wraps the operating system calls that differ between platforms and that the standard library
// lacks, and builds durable writes, caps and process groups on them.
//
// Nodes are built for Linux. For development they also run on macOS and Windows, with portable fallbacks. To
// test those fallbacks on Linux, use the build tag "portable".
package system
