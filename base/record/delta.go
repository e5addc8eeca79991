package record

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/bits"
)

// This file describes a value by its difference from an earlier one. Patches are stored in Raft logs, so [Patch] must
// read them for ever.
//
// A patch is the CRC-32C of the new value, followed by pairs of operations: bytes to insert, with their length in
// front, and the offset and length of bytes to copy from the old value. All numbers but the checksum are varints.

// block is the length of the shortest match that Diff looks for.
const block = 16

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// Diff returns a patch that turns old into value. It is short if value has few changes.
func Diff(old, value []byte) []byte {
	shift := 64 - bits.Len(uint(len(old)/block)) - 2
	slot := func(b []byte) uint64 {
		return (binary.LittleEndian.Uint64(b)*0x9e3779b97f4a7c15 ^ binary.LittleEndian.Uint64(b[8:])) * 0xc2b2ae3d27d4eb4f >> shift
	}
	offsets := make([]uint32, 1<<(64-shift))
	for at := 0; at+block <= len(old); at += block {
		offsets[slot(old[at:])] = uint32(at)
	}
	patch := binary.LittleEndian.AppendUint32(make([]byte, 0, 256), checksum(value))
	done, drift := 0, 0 // value[:done] is described, and its last match was at the same offset plus drift
	for at := 0; at+block <= len(value); {
		from := at + drift
		n := common(old[min(from, len(old)):], value[at:])
		if n < block {
			from = int(offsets[slot(value[at:])])
			n = common(old[from:], value[at:])
		}
		if n < block {
			at++
			continue
		}
		// In a value that repeats itself, the match may be one of many short ones. The bytes that have ended the last
		// match tell where the right one is.
		for near := max(0, at-2*block); near < at && near+block <= len(value); near++ {
			other := min(int(offsets[slot(value[near:])])+at-near, len(old))
			if other == from {
				continue
			}
			if longer := common(old[other:], value[at:]); longer > n {
				from, n = other, longer
			}
		}
		for at > done && from > 0 && old[from-1] == value[at-1] {
			at, from, n = at-1, from-1, n+1
		}
		patch = appendPair(patch, value[done:at], from, n)
		drift = from - at
		at += n
		done = at
	}
	return appendPair(patch, value[done:], 0, 0)
}

// common returns the length of the common prefix.
func common(a, b []byte) (n int) {
	size := min(len(a), len(b))
	for n+8 <= size && binary.LittleEndian.Uint64(a[n:]) == binary.LittleEndian.Uint64(b[n:]) {
		n += 8
	}
	for n < size && a[n] == b[n] {
		n++
	}
	return n
}

func appendPair(patch, inserted []byte, from, n int) []byte {
	patch = append(binary.AppendUvarint(patch, uint64(len(inserted))), inserted...)
	return binary.AppendUvarint(binary.AppendUvarint(patch, uint64(from)), uint64(n))
}

// ErrPatchMismatch means that a patch is damaged, or was made for another value.
var ErrPatchMismatch = errors.New("the patch does not fit the value")

// Patch returns the value that a patch describes, which must not be longer than limit.
func Patch(old, patch []byte, limit int) ([]byte, error) {
	if len(patch) < 4 {
		return nil, ErrPatchMismatch
	}
	value, rest, ok := make([]byte, 0, len(old)+len(patch)), patch[4:], true
	number := func(most int) int {
		n, size := binary.Uvarint(rest)
		if size <= 0 || most < 0 || n > uint64(most) {
			ok = false
			return 0
		}
		rest = rest[size:]
		return int(n)
	}
	for ok && len(rest) > 0 {
		inserted := number(limit - len(value))
		if inserted > len(rest) {
			return nil, ErrPatchMismatch
		}
		value, rest = append(value, rest[:inserted]...), rest[inserted:]
		from := number(len(old))
		value = append(value, old[from:][:number(min(len(old)-from, limit-len(value)))]...)
	}
	if !ok || checksum(value) != binary.LittleEndian.Uint32(patch) {
		return nil, ErrPatchMismatch
	}
	return value, nil
}
