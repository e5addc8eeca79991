//go:build !linux

package system

import "math"

// FreeAddressSpace returns [math.MaxInt64], because only some kernels of Linux give a 64-bit process too little.
func FreeAddressSpace() int64 { return math.MaxInt64 }
