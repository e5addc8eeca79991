/** The hash that places an entity in a shard. */

const P1 = 0x9e3779b185ebca87n, P2 = 0xc2b2ae3d27d4eb4fn, P3 = 0x165667b19e3779f9n, P4 = 0x85ebca77c2b2ae63n, P5 = 0x27d4eb2f165667c5n;

const wrap = (n: bigint) => BigInt.asUintN(64, n);
const rotate = (n: bigint, bits: bigint) => wrap(n << bits) | (n >> (64n - bits));
const round = (state: bigint, word: bigint) => wrap(rotate(wrap(state + word * P2), 31n) * P1);

/** Returns XXH64 with the seed 0 of a view's first bytes. */
export function xxhash64(data: DataView, size: number): bigint {
  let h = P5, at = 0;
  if (size >= 32) {
    let a = wrap(P1 + P2), b = P2, c = 0n, d = wrap(-P1);
    for (; at + 32 <= size; at += 32) {
      a = round(a, data.getBigUint64(at, true));
      b = round(b, data.getBigUint64(at + 8, true));
      c = round(c, data.getBigUint64(at + 16, true));
      d = round(d, data.getBigUint64(at + 24, true));
    }
    h = wrap(rotate(a, 1n) + rotate(b, 7n) + rotate(c, 12n) + rotate(d, 18n));
    for (const lane of [a, b, c, d]) h = wrap((h ^ round(0n, lane)) * P1 + P4);
  }
  h = wrap(h + BigInt(size));
  for (; at + 8 <= size; at += 8) h = wrap(rotate(h ^ round(0n, data.getBigUint64(at, true)), 27n) * P1 + P4);
  for (; at + 4 <= size; at += 4) h = wrap(rotate(h ^ wrap(BigInt(data.getUint32(at, true)) * P1), 23n) * P2 + P3);
  for (; at < size; at++) h = wrap(rotate(h ^ wrap(BigInt(data.getUint8(at)) * P5), 11n) * P1);
  h = wrap((h ^ (h >> 33n)) * P2);
  h = wrap((h ^ (h >> 29n)) * P3);
  return h ^ (h >> 32n);
}

/** The most characters that the names of entityHash may have together. With the default limits, a node refuses longer ones. */
export const MAX_NAMES = 1024;

// One buffer serves all calls. A character takes at most three bytes, and a length two.
const bytes = new Uint8Array(3 * MAX_NAMES + 6), view = new DataView(bytes.buffer), encoder = new TextEncoder();

/** Hashes the three names, each after its length in bytes as a varint. */
export function entityHash(tenant: string, kind: string, id: string): bigint {
  let at = 0;
  for (const name of [tenant, kind, id]) {
    const size = encoder.encodeInto(name, bytes.subarray(at + 1)).written;
    if (size < 0x80) {
      bytes[at++] = size;
    } else {
      bytes.copyWithin(at + 2, at + 1, at + 1 + size).set([size | 0x80, size >> 7], at);
      at += 2;
    }
    at += size;
  }
  return xxhash64(view, at);
}
