"""The hash that places an entity in a shard. The standard library lacks xxHash."""

import struct

_MASK = (1 << 64) - 1
_P1, _P2, _P3 = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
_P4, _P5 = 0x85EBCA77C2B2AE63, 0x27D4EB2F165667C5
# A number of 64 bits times this is the number twice in a row, so one shift then rotates it.
_TWICE = (1 << 64) + 1


def _round(state: int, word: int) -> int:
    return ((state + word * _P2 & _MASK) * _TWICE >> 33) * _P1 & _MASK


def xxhash64(data: bytes) -> int:
    """Returns XXH64 with the seed 0."""
    size = len(data)
    words = struct.unpack_from(f"<{size // 8}Q", data)
    striped, h = size // 32 * 4, _P5
    if striped:
        a, b, c, d = _P1 + _P2, _P2, 0, -_P1
        for i in range(0, striped, 4):
            a, b, c, d = _round(a, words[i]), _round(b, words[i + 1]), _round(c, words[i + 2]), _round(d, words[i + 3])
        h = (a * _TWICE >> 63) + (b * _TWICE >> 57) + (c * _TWICE >> 52) + (d * _TWICE >> 46)
        for lane in a, b, c, d:
            h = (h ^ _round(0, lane)) * _P1 + _P4 & _MASK
    h = h + size & _MASK
    for word in words[striped:]:
        h = ((h ^ _round(0, word)) * _TWICE >> 37) * _P1 + _P4 & _MASK
    rest = data[size & ~7 :]
    if size & 4:
        h = ((h ^ int.from_bytes(rest[:4], "little") * _P1 & _MASK) * _TWICE >> 41) * _P2 + _P3 & _MASK
    for byte in rest[size & 4 :]:
        h = ((h ^ byte * _P5 & _MASK) * _TWICE >> 53) * _P1 & _MASK
    h = (h ^ h >> 33) * _P2 & _MASK
    h = (h ^ h >> 29) * _P3 & _MASK
    return h ^ h >> 32


def entity_hash(tenant: str, kind: str, id: str) -> int:
    """Hashes the three names, each after its length in bytes as a varint."""
    data = bytearray()
    for name in tenant.encode(), kind.encode(), id.encode():
        size = len(name)
        while size > 0x7F:
            data.append(size & 0x7F | 0x80)
            size >>= 7
        data.append(size)
        data += name
    return xxhash64(bytes(data))
