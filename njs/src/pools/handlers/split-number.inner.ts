const MIX = 0x5bd1e995

/** The number from 0 to `count - 1` for which `split_clients` chooses a first share of more than `number / count`. */
export default function (text: Buffer, count: number): number {
  return Math.min(count, Math.ceil(((murmur2(text) + 1) * count) / 0xffffffff)) - 1
}

/** MurmurHash2 with the seed 0, as nginx has it. */
function murmur2(bytes: Buffer): number {
  const rest = bytes.length % 4
  const whole = bytes.length - rest
  let hash = bytes.length
  for (let at = 0; at < whole; at += 4) {
    const word = Math.imul(bytes.readInt32LE(at), MIX)
    hash = Math.imul(hash, MIX) ^ Math.imul(word ^ (word >>> 24), MIX)
  }
  if (rest > 0) hash = Math.imul(hash ^ bytes.readUIntLE(whole, rest), MIX)
  hash = Math.imul(hash ^ (hash >>> 13), MIX)
  return (hash ^ (hash >>> 15)) >>> 0
}
