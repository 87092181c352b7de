/**
 * Buckets for an nginx without shared memory, in a file that all its workers use. The file is a hash table: a key has a
 * set of four places, each with eight bytes of its hash and its time. A full set drops the smallest debt.
 *
 * Nothing locks the file. Two workers that charge one bucket within microseconds count as one.
 */
import type { Buckets } from '../bucket.ts'

/** njs's modules. The build imports them under these names. */
declare const njsCrypto: {
  createHash(algorithm: 'md5'): { update(text: string): { digest(): Buffer } }
}
declare const njsFs: {
  openSync(path: string, flags: string, mode?: number): number
  readSync(fd: number, into: Buffer, offset: number, length: number, position: number): number
  writeSync(fd: number, from: Buffer, offset: number, length: number, position: number): number
  closeSync(fd: number): void
}

const SETS = 65536
const PLACE_BYTES = 16
const SET_BYTES = 4 * PLACE_BYTES

export default function (r: NginxHTTPRequest): Buckets {
  const file = r.variables.raft_counts as string
  const use = (key: string, change?: (old: number | undefined) => number | undefined) =>
    useBucket(file, key, change)
  return {
    get: key => use(key),
    add: (key, value) => use(key, old => (old === undefined ? value : undefined)) === undefined,
    set: (key, value) => use(key, () => value),
    incr: (key, delta, initial) => (use(key, old => (old ?? initial) + delta) ?? initial) + delta,
  }
}

/** @param change gives the new time; undefined: the old one stays @returns the old time */
function useBucket(
  file: string,
  key: string,
  change: ((old: number | undefined) => number | undefined) | undefined,
): number | undefined {
  const hash = njsCrypto.createHash('md5').update(key).digest()
  const name = hash.slice(0, 8)
  const start = (hash.readUInt32LE(8) % SETS) * SET_BYTES
  const set = Buffer.alloc(SET_BYTES)
  const fd = open(file)
  try {
    njsFs.readSync(fd, set, 0, SET_BYTES, start)
    const at = placeIn(set, name)
    const old = name.equals(set.slice(at, at + 8)) ? set.readDoubleLE(at + 8) : undefined
    const time = change?.(old)
    if (time === undefined) return old
    name.copy(set, at)
    set.writeDoubleLE(time, at + 8)
    njsFs.writeSync(fd, set, at, PLACE_BYTES, start + at)
    return old
  } finally {
    njsFs.closeSync(fd)
  }
}

/** The place with this name, else the one that is empty first. */
function placeIn(set: Buffer, name: Buffer): number {
  let emptiest = 0
  for (let at = 0; at < SET_BYTES; at += PLACE_BYTES) {
    if (name.equals(set.slice(at, at + 8))) return at
    if (set.readDoubleLE(at + 8) < set.readDoubleLE(emptiest + 8)) emptiest = at
  }
  return emptiest
}

/** A new file gets all its blocks at once, so that a disk that fills up later lifts no limit. */
function open(file: string): number {
  try {
    return njsFs.openSync(file, 'r+')
  } catch {
    const fd = njsFs.openSync(file, 'a', 0o600)
    try {
      njsFs.writeSync(fd, Buffer.alloc(SETS * SET_BYTES), 0, SETS * SET_BYTES, 0)
    } finally {
      njsFs.closeSync(fd)
    }
    return njsFs.openSync(file, 'r+')
  }
}
