"""Computes the hash that assigns an entity to its shard."""

import struct

_P1, _P2, _P3 = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
_P4, _P5, _MASK = 0x85EBCA77C2B2AE63, 0x27D4EB2F165667C5, 2**64 - 1


def entity_hash(tenant: str, kind: str, id: str) -> int:
    """Returns the XXH64 of the three names, each after its length as a varint."""
    data = bytearray()
    for name in (tenant.encode(), kind.encode(), id.encode()):
        size = len(name)
        while size > 127:
            data.append(size & 127 | 128)
            size >>= 7
        data.append(size)
        data += name
    return _xxh64(bytes(data))


def _rotate(x: int, bits: int) -> int:
    x &= _MASK
    return x << bits & _MASK | x >> 64 - bits


def _round(accumulator: int, word: int) -> int:
    return _rotate(accumulator + word * _P2, 31) * _P1


def _xxh64(data: bytes) -> int:
    words: tuple[int, ...] = struct.unpack_from(f"<{len(data) // 8}Q", data)
    striped, tail = len(words) // 4 * 4, 8 * len(words)
    h, rest = _P5, data[tail:]
    if striped:
        lanes = [_P1 + _P2, _P2, 0, -_P1]
        for i in range(striped):
            lanes[i % 4] = _round(lanes[i % 4], words[i])
        h = sum(map(_rotate, lanes, (1, 7, 12, 18)))
        for lane in lanes:
            h = (h ^ _round(0, lane)) * _P1 + _P4
    h += len(data)
    for word in words[striped:]:
        h = _rotate(h ^ _round(0, word), 27) * _P1 + _P4
    if len(rest) >= 4:
        h, rest = _rotate(h ^ int.from_bytes(rest[:4], "little") * _P1, 23) * _P2 + _P3, rest[4:]
    for byte in rest:
        h = _rotate(h ^ byte * _P5, 11) * _P1
    h &= _MASK
    h = (h ^ h >> 33) * _P2 & _MASK
    h = (h ^ h >> 29) * _P3 & _MASK
    return h ^ h >> 32
