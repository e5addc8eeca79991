const P1 = BigInt("0x9e3779b185ebca87"), P2 = BigInt("0xc2b2ae3d27d4eb4f"), P3 = BigInt("0x165667b19e3779f9");
const P4 = BigInt("0x85ebca77c2b2ae63"), P5 = BigInt("0x27d4eb2f165667c5"), ZERO = BigInt(0);

const encoder = new TextEncoder();
const wrap = (x: bigint) => BigInt.asUintN(64, x);
const rotate = (x: bigint, bits: number) => wrap(x << BigInt(bits)) | (wrap(x) >> BigInt(64 - bits));
const round = (accumulator: bigint, word: bigint) => rotate(accumulator + word * P2, 31) * P1;

/** Returns the hash that assigns an entity to its shard: the XXH64 of the names, each after its length as a varint. */
export function entityHash(tenant: string, kind: string, id: string): bigint {
  const data: number[] = [];
  for (const name of [tenant, kind, id]) {
    const bytes = encoder.encode(name);
    let size = bytes.length;
    for (; size > 127; size >>= 7) data.push((size & 127) | 128);
    data.push(size);
    for (const byte of bytes) data.push(byte);
  }
  return xxh64(new DataView(Uint8Array.from(data).buffer));
}

function xxh64(data: DataView): bigint {
  const size = data.byteLength;
  let h = P5, at = 0;
  if (size >= 32) {
    let lanes = [P1 + P2, P2, ZERO, -P1];
    for (; at + 32 <= size; at += 32) lanes = lanes.map((lane, i) => round(lane, data.getBigUint64(at + 8 * i, true)));
    h = [1, 7, 12, 18].reduce((sum, bits, i) => sum + rotate(lanes[i] ?? ZERO, bits), ZERO);
    for (const lane of lanes) h = (h ^ round(ZERO, lane)) * P1 + P4;
  }
  h += BigInt(size);
  for (; at + 8 <= size; at += 8) h = rotate(h ^ round(ZERO, data.getBigUint64(at, true)), 27) * P1 + P4;
  for (; at + 4 <= size; at += 4) h = rotate(h ^ (BigInt(data.getUint32(at, true)) * P1), 23) * P2 + P3;
  for (; at < size; at++) h = rotate(h ^ (BigInt(data.getUint8(at)) * P5), 11) * P1;
  h = wrap(h);
  h = wrap((h ^ (h >> BigInt(33))) * P2);
  h = wrap((h ^ (h >> BigInt(29))) * P3);
  return h ^ (h >> BigInt(32));
}
