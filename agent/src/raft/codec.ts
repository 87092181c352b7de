/**
 * Binary formats of log entries, snapshot headers and configurations. They are stored on disk and
 * sent to peers of other versions, so they never change: a new field needs a new version or kind.
 */
import { ByteReader, ByteWriter, DecodeError } from '../lib/pure/bytes.ts'
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  FEATURE_LEVEL,
  type Member,
  type MemberRole,
  memberOf,
  votersOf,
} from './configuration.ts'
import { decodeLedger, encodeLedger, LEDGER_LEVEL } from './ledger.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  CONFIGURATION_VERSION,
  CONFIGURATION_VERSION_WITH_FEATURES,
  type Entry,
  type NodeId,
  type SnapshotHeader,
} from './types.ts'

/** Bytes of an encoded entry without its payload. */
export const ENTRY_OVERHEAD_BYTES = 21

/** The position in this list is the stored byte: only append to it. */
const ENTRY_KINDS = [
  'command',
  'no-op',
  'configuration',
  'check',
] as const satisfies readonly Entry['kind'][]

/** Index f64, term f64, kind u8, payload length u32, payload. */
export function encodeEntry(writer: ByteWriter, entry: Entry): void {
  writer.f64(entry.index).f64(entry.term).u8(ENTRY_KINDS.indexOf(entry.kind)).bytes(entry.payload)
}

/**
 * The payload is a view of the input, not a copy.
 * @throws DecodeError
 */
export function decodeEntry(reader: ByteReader): Entry {
  const index = asLogIndex(reader.f64())
  const term = asTerm(reader.f64())
  const code = reader.u8()
  const kind = ENTRY_KINDS[code]
  if (kind === undefined) throw new DecodeError(`unknown kind of log entry: ${code}`)
  return { index, term, kind, payload: reader.bytes() }
}

/** Index f64, term f64, file size f64, id, SHA-256 in hexadecimal, configuration length u32, configuration. */
export function encodeSnapshotHeader(writer: ByteWriter, header: SnapshotHeader): void {
  const { position, configuration, id, bytes, sha256 } = header
  writer.f64(position.index).f64(position.term).f64(bytes).ascii(id).ascii(sha256)
  writer.bytes(configuration)
}

/**
 * The configuration is a view of the input, not a copy.
 * @throws DecodeError
 */
export function decodeSnapshotHeader(reader: ByteReader): SnapshotHeader {
  // `+ 0` turns −0, which `f64` accepts, into 0.
  const position = { index: asLogIndex(reader.f64() + 0), term: asTerm(reader.f64() + 0) }
  const bytes = reader.f64() + 0
  const id = reader.ascii()
  const sha256 = reader.ascii()
  if (!/^[0-9a-f]{64}$/.test(sha256)) {
    throw new DecodeError(`not a SHA-256 in hexadecimal: ${sha256}`)
  }
  return { position, configuration: reader.bytes(), id, bytes, sha256 }
}

/** The position in this list is the stored byte: only append to it. */
const ROLES = ['voter', 'learner', 'edge', 'leaving'] as const satisfies readonly MemberRole[]

/**
 * No bytes for `EMPTY_CONFIGURATION`. Otherwise version u8, the feature level u32 if it is not 0, and
 * member count u32; for each member id, role u8, incarnation, address, raftBind, and a flag u8 followed by the gateway if it is 1; then
 * the count u32 and the ids of the outgoing voters; then the ledger, if it has lines.
 */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  const { members, outgoing, featureLevel, ledger } = configuration
  if (members.length === 0) return new Uint8Array(0)
  const writer = new ByteWriter()
  if (featureLevel === 0) writer.u8(CONFIGURATION_VERSION)
  else writer.u8(CONFIGURATION_VERSION_WITH_FEATURES).u32(featureLevel)
  writer.u32(members.length)
  for (const { id, role, incarnation, address, raftBind, gateway } of members) {
    writer.ascii(id).u8(ROLES.indexOf(role)).ascii(incarnation).ascii(address).ascii(raftBind)
    if (gateway === null) writer.u8(0)
    else writer.u8(1).ascii(gateway)
  }
  writer.u32(outgoing.length)
  for (const id of outgoing) writer.ascii(id)
  if (ledger !== undefined) encodeLedger(writer, ledger)
  return writer.view().slice()
}

/** @throws DecodeError unless the bytes are exactly one valid configuration */
export function decodeConfiguration(bytes: Uint8Array): Configuration {
  if (bytes.length === 0) return EMPTY_CONFIGURATION
  const reader = new ByteReader(bytes)
  const featureLevel = decodeFeatureLevel(reader)
  const members = Array.from({ length: decodeCount(reader) }, () => decodeMember(reader))
  const outgoing = Array.from({ length: decodeCount(reader) }, () => decodeNodeId(reader))
  const hasLedger = featureLevel >= LEDGER_LEVEL && reader.remaining > 0
  const ledger = hasLedger && { ledger: decodeLedger(reader) }
  reader.end()
  const configuration = { members, outgoing, featureLevel, ...ledger }
  validate(configuration)
  return configuration
}

function decodeFeatureLevel(reader: ByteReader): number {
  const version = reader.u8()
  if (version === CONFIGURATION_VERSION) return 0
  const level = version === CONFIGURATION_VERSION_WITH_FEATURES ? reader.u32() : null
  if (level !== null && level > 0 && level <= FEATURE_LEVEL) return level
  throw new DecodeError(
    `the cluster uses features of a newer release (configuration ${version}, feature level ${level ?? 'unknown'}): install that release on this node`,
  )
}

function decodeMember(reader: ByteReader): Member {
  const id = decodeNodeId(reader)
  const code = reader.u8()
  const role = ROLES[code]
  if (role === undefined) throw new DecodeError(`unknown role of member ${id}: ${code}`)
  const incarnation = reader.ascii()
  const address = reader.ascii()
  const raftBind = reader.ascii()
  return { id, role, incarnation, address, raftBind, gateway: decodeGateway(reader) }
}

function decodeGateway(reader: ByteReader): string | null {
  const flag = reader.u8()
  if (flag > 1) throw new DecodeError(`the flag of a gateway is ${flag}, expected 0 or 1`)
  return flag === 0 ? null : reader.ascii()
}

/** Rejects a count that the remaining bytes cannot hold, so that no memory is reserved for it. */
function decodeCount(reader: ByteReader): number {
  const count = reader.u32()
  if (count > reader.remaining) {
    throw new DecodeError(`${count} members do not fit into ${reader.remaining} bytes`)
  }
  return count
}

function decodeNodeId(reader: ByteReader): NodeId {
  try {
    return asNodeId(reader.ascii())
  } catch (error) {
    if (error instanceof RangeError) throw new DecodeError(error.message)
    throw error
  }
}

/** @throws DecodeError if no node could have written this configuration */
function validate(configuration: Configuration): void {
  const { members, outgoing } = configuration
  const check = (valid: boolean, problem: string): void => {
    if (!valid) throw new DecodeError(`invalid configuration: ${problem}`)
  }
  check(isAscending(members.map(({ id }) => id)), 'members are not sorted by id')
  check(isAscending(outgoing), 'outgoing voters are not sorted by id')
  check(votersOf(configuration).length > 0, 'no member votes')
  for (const { id, role } of members) {
    check(role !== 'leaving' || outgoing.includes(id), `${id} is leaving, but no outgoing voter`)
  }
  for (const id of outgoing) {
    const role = memberOf(configuration, id)?.role
    check(role === 'voter' || role === 'leaving', `outgoing voter ${id} is no voting member`)
  }
}

function isAscending(ids: readonly NodeId[]): boolean {
  return ids.every((id, at) => at === 0 || (ids[at - 1] ?? '') < id)
}
