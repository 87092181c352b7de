/**
 * Buckets for an nginx without shared memory, in a file that all its workers use. The file is a hash table: a key has a
 * set of 16 slots, each with six bytes of its hash and its time. Half of each set is the reserve.
 *
 * Nothing locks the file. Two workers that charge one bucket within microseconds count as one.
 */
import { type Buckets, RESERVE_BYTES } from '../bucket.ts'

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

const SETS = 16384
const SLOTS = 16
/** A slot is two numbers. */
const SET_BYTES = 16 * SLOTS

export default function (r: NginxHTTPRequest, now: number): Buckets {
  const file = r.variables.raft_counts as string
  // A request asks about one key several times in a row.
  let last: Slot | undefined
  const slotOf = (key: string): Slot => {
    if (last === undefined || last.key !== key) last = find(file, key, now)
    return last
  }
  const put = (key: string, time: number): number => {
    const slot = slotOf(key)
    last = undefined
    if (slot.position >= 0) write(file, slot, time)
    return time
  }
  return {
    get: key => slotOf(key).time,
    add: (key, value) => slotOf(key).time === undefined && put(key, value) === value,
    set: put,
    incr: (key, delta, initial) => put(key, (slotOf(key).time ?? initial) + delta),
    freeSpace: key => (slotOf(key).free * 2 * RESERVE_BYTES) / SLOTS,
  }
}

interface Slot {
  readonly key: string
  readonly name: number
  /** of the key's bucket, else of an empty one; -1: the set is full */
  position: number
  time: number | undefined
  /** empty buckets in the set, if the key has none */
  free: number
}

function find(file: string, key: string, now: number): Slot {
  const hash = njsCrypto.createHash('md5').update(key).digest()
  const name = hash.readUIntLE(0, 6)
  const start = (hash.readUInt32LE(8) % SETS) * SET_BYTES
  const set = new Float64Array(2 * SLOTS)
  const fd = open(file)
  try {
    njsFs.readSync(fd, Buffer.from(set.buffer), 0, SET_BYTES, start)
  } finally {
    njsFs.closeSync(fd)
  }
  const slot: Slot = { key, name, position: -1, time: undefined, free: 0 }
  // Each key tries the slots in an order of its own, so that two workers seldom take the same one.
  for (let step = 0; step < SLOTS; step++) {
    const at = 2 * ((name + step) % SLOTS)
    const time = set[at + 1] as number
    if (set[at] === name) return { key, name, position: start + 8 * at, time, free: 0 }
    if (!(time >= now) && slot.free++ === 0) slot.position = start + 8 * at
  }
  return slot
}

function write(file: string, slot: Slot, time: number): void {
  const bytes = Buffer.from(new Float64Array([slot.name, time]).buffer)
  const fd = open(file)
  try {
    njsFs.writeSync(fd, bytes, 0, 16, slot.position)
  } finally {
    njsFs.closeSync(fd)
  }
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
