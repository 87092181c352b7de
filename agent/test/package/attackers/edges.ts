/** An edge in the test's own process, with all that root on such a host has: its key, its data and its tunnels. */
import type { KeyObject } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { publicKeyText } from '../../../src/lib/os/key-pairs.ts'
import { parsedOrNull } from '../../../src/lib/pure/parsed-or-null.ts'
import { type RecordReader, Records } from '../../../src/platform/records.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { startEdge } from '../../../src/server/edges/edge.ts'
import { createTreeKey } from '../../../src/server/edges/roster/keys.ts'
import { grantedKeys } from '../../../src/sites/certificates/edges/opener.ts'
import { NOTHING_SHARED, readShared } from '../../../src/sites/certificates/edges/records.ts'
import { createStateMachine } from '../../../src/store/engines/registry.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import type { Position, Send } from './positions.ts'

const REQUEST_MS = 60_000

interface Enrolment {
  readonly cluster: string
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  /** The roster then lets it feed, and speak for others. */
  readonly address?: string
  /** with an operator's rights */
  readonly admin: Send
  /** the members that it sends requests to */
  readonly voters: readonly string[]
}

export async function stolenEdge(
  owner: Test,
  enrolment: Enrolment,
): Promise<Required<Omit<Position, 'identity'>>> {
  const { cluster, name, labels, address, admin } = enrolment
  const key = createTreeKey()
  const directory = temporaryDirectory(owner)
  const edges = [{ name, key: publicKeyText(key), labels, address }]
  const added = await admin({ method: 'POST', path: '/v1/edges', body: { edges } })
  if (added.status !== 200) throw new Error(`${name} was not added: ${added.body}`)
  const voters: { id: string; address: string; key: string }[] = JSON.parse(added.body).voters
  const machine = await createStateMachine('sqlite-kv', { directory })
  if (machine.kind !== 'keys') throw new Error('the default state machine has keys')
  const nothing = () => {}
  const { node, links, stop } = await startEdge(machine, {
    identity: { clusterId: cluster, nodeId: asNodeId(name), incarnation: name },
    firstVoters: voters.map(({ id, ...rest }) => ({ name: id, ...rest })),
    key,
    directory,
    feeds: null,
    inMemory: false,
    seed: 1,
    clock: new SystemClock(),
    logger: { info: nothing, warn: nothing, error: nothing },
    onFatal: error => owner.error(error),
  })
  owner.teardown(stop)
  const ways = enrolment.voters.map(
    (id): Send =>
      ({ method, path, body }) => {
        const signal = AbortSignal.timeout(REQUEST_MS)
        const headers = { ...(body && { 'Content-Type': 'application/json' }) }
        const text = body === undefined ? '' : JSON.stringify(body)
        return links
          .send({ id, address: id }, { method, path, signal, headers }, text)
          .catch(error => {
            if (signal.aborted) throw error
            return { status: 0, body: '' }
          })
      },
  )
  const finds = async (text: string) =>
    filesIn(directory).some(bytes => bytes.includes(text)) ||
    (await openedBy(node, name, key).catch(() => '')).includes(text)
  return { ways, finds }
}

function filesIn(directory: string): Buffer[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter(entry => entry.isFile())
    .flatMap(
      ({ parentPath, name }) => parsedOrNull(() => readFileSync(join(parentPath, name))) ?? [],
    )
}

/** Tries each key that the edge has on everything in the hidden keys that may be encrypted. */
async function openedBy(node: RecordReader, name: string, key: KeyObject): Promise<string> {
  const keys = grantedKeys(await readShared(node, NOTHING_SHARED, name), name, key)
  const records = (await new Records('').all(node)).map(({ bytes }) => bytes).join()
  const encrypted = records.match(/[\w+/]{100,}=*/g) ?? []
  return [...keys.values()]
    .flatMap(each => encrypted.map(text => parsedOrNull(() => each.decrypt(text))))
    .join()
}
