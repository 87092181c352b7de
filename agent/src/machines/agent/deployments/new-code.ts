/** The code and the assets of a deployment, on the leader. They come whole, or in parts: see types/machine-parts.ts. */

import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { bufferOf } from '../../../lib/os/buffers.ts'
import { gunzipAside, UnpacksTooLarge } from '../../../lib/os/unpack.ts'
import { ByteReader } from '../../../lib/pure/bytes.ts'
import { sizeText } from '../../../lib/pure/format.ts'
import { requireShallowJson, TooDeep } from '../../../lib/pure/nesting.ts'
import type { RecordReader } from '../../../platform/records.ts'
import { PARTS, PARTS_MISSING } from '../../../types/machine-parts.ts'
import {
  BUNDLE_BYTES_MAX,
  type DeployRequest,
  PACKED_CODE_BYTES_MAX,
} from '../../../types/machines.ts'
import { hashOfPart } from '../../shared/database-formats.ts'
import type { MachineAgent } from '../machine.ts'
import {
  type Claim,
  DEPLOYMENTS,
  inGroups,
  MachineRecords,
  Overtaken,
  PARTS_AT_ONCE,
} from '../records.ts'
import { takeUpload } from './transfers.ts'
import { DeploymentRefused, refusing } from './transition.ts'

export interface NewCode {
  /** What a process loads. */
  readonly bundle: Buffer
  /** What is stored in the same entry as the deployment. */
  readonly record: Buffer
  nameInSource(): Promise<string | null>
  /** Stores the parts that the state machine lacks. They count once a deployment lists them. @throws WriteFailed | Overtaken */
  storeParts(claim: Claim, records: MachineRecords): Promise<void>
}

/**
 * Maps the hash of each part of the deployed versions to a machine that has it. No other part is reused, because a sweep may have
 * begun to delete it.
 * @param name limits this to one machine. Only those who may manage all machines may leave it out
 */
export async function storedParts(
  node: RecordReader,
  name: string | undefined,
): Promise<Map<string, MachineRecords>> {
  const found = new Map<string, MachineRecords>()
  for (const deployment of await DEPLOYMENTS.all(node)) {
    if (name !== undefined && name !== deployment.id) continue
    const records = new MachineRecords(deployment.id)
    for (const hash of await records.partsOf(node, deployment.json())) found.set(hash, records)
  }
  return found
}

/** @throws DeploymentRefused | Overtaken */
export async function newCodeOf(agent: MachineAgent, request: DeployRequest): Promise<NewCode> {
  if (request.parts === undefined) {
    const bundle = Buffer.from(request.bundle ?? '', 'base64')
    const nameInSource = () => nameInBundle(bundle)
    return { bundle, record: bundle, nameInSource, storeParts: async () => {} }
  }
  const { node } = agent
  const { upload, nameInSource = null, ...list } = request.parts
  const uploaded = await refusing(takeUpload(agent, upload, request.name).then(partsIn))
  const stored = await storedParts(node, request.name)
  const hashes = [...new Set([...list.bundle, ...list.assets])]
  if (!hashes.every(hash => uploaded.has(hash) || stored.has(hash)))
    throw new DeploymentRefused(
      'the leader lacks parts of this deployment, because another node leads now, or another version was deployed meanwhile; run the command again',
      PARTS_MISSING,
    )
  const contentOf = async (hash: string): Promise<Buffer> => {
    const content = uploaded.get(hash) ?? (await stored.get(hash)?.parts.get(node, hash))?.bytes
    if (content === undefined) throw new Overtaken()
    return content
  }
  return {
    bundle: await joined(list.bundle, contentOf),
    record: Buffer.from(JSON.stringify(list)),
    nameInSource: async () => nameInSource,
    async storeParts(claim, records) {
      const own = await storedParts(node, records.name)
      const set = async (hash: string) => records.parts.set(hash, await contentOf(hash))
      const lacking = hashes.filter(hash => !own.has(hash))
      // One entry at a time leaves room in the log for the writes of clients.
      for (const some of inGroups(lacking)) await claim.commit(await Promise.all(some.map(set)))
    },
  }
}

/** The parts of an upload, by their hashes. */
async function partsIn(upload: Buffer): Promise<Map<string, Buffer>> {
  const parts = new Map<string, Buffer>()
  const reader = new ByteReader(upload)
  for (let count = 1; reader.remaining > 0; count++) {
    const bytes = reader.u32()
    if (bytes > Math.min(PARTS.bytes, reader.remaining) || count > PARTS.max)
      throw new Error('the upload does not consist of the parts of a deployment')
    const part = bufferOf(reader.raw(bytes))
    parts.set(hashOfPart(part), part)
    if (count % PARTS_AT_ONCE === 0) await yieldToEventLoop()
  }
  return parts
}

async function joined(
  hashes: readonly string[],
  contentOf: (hash: string) => Promise<Buffer>,
): Promise<Buffer> {
  const parts: Buffer[] = []
  let bytes = 0
  for (const hash of hashes) {
    const part = await contentOf(hash)
    bytes += part.length
    if (bytes > PARTS.totalBytes)
      throw new DeploymentRefused(`the bundle exceeds ${sizeText(PARTS.totalBytes)}`)
    if (parts.push(part) % PARTS_AT_ONCE === 0) await yieldToEventLoop()
  }
  return Buffer.concat(parts)
}

/** @throws Error if the bundle is damaged or beyond a limit */
async function textOf(packed: Buffer): Promise<string> {
  const text = (await gunzipAside(packed, BUNDLE_BYTES_MAX)).toString()
  requireShallowJson(text)
  return text
}

/** Says which limit a bundle exceeds; null if none. The state machine's process reports other faults. */
export async function exceededLimit(packed: Buffer): Promise<string | null> {
  if (packed.length > PACKED_CODE_BYTES_MAX)
    return `the bundle exceeds ${PACKED_CODE_BYTES_MAX} bytes`
  const error = await textOf(packed).catch((error: unknown) => error)
  const isLimit = error instanceof UnpacksTooLarge || error instanceof TooDeep
  return isLimit ? `the bundle is refused: ${error.message}` : null
}

/** Returns null if the bundle states no name, or is invalid. */
async function nameInBundle(packed: Buffer): Promise<string | null> {
  try {
    const { name } = JSON.parse(await textOf(packed))
    return typeof name === 'string' && /^[\w-]{1,64}$/.test(name) ? name : null
  } catch {
    return null
  }
}
