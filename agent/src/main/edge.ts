/** Starts this agent as an edge. It needs nothing but its own disk for that. */
import { type KeyObject, randomBytes } from 'node:crypto'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { z } from 'zod'
import { createRepair } from '../cluster/repair/repair.ts'
import { QUARANTINE_FILE, readJsonFile, removeIfPresent } from '../cluster/repair/repair-files.ts'
import {
  finishSetAside,
  newestSetAside,
  setAside,
  setAsidePath,
} from '../cluster/repair/set-aside.ts'
import { clusterClock } from '../lib/os/cluster-clock.ts'
import { replaceDurably } from '../lib/os/files.ts'
import { publicKeyText } from '../lib/os/key-pairs.ts'
import { temporaryDirectory } from '../lib/os/temporary-directory.ts'
import type { Logger } from '../lib/pure/logger.ts'
import { sendToOperatorPort } from '../platform/agent-client.ts'
import { withoutKeyQueries } from '../platform/http/exchange.ts'
import type { Config } from '../platform/settings/config.ts'
import { failedEntryOf } from '../sdk/engine/state-machine.ts'
import { type EdgeOptions, startEdge } from '../server/edges/edge.ts'
import type { TreeHost } from '../server/edges/links/link-api.ts'
import { readTreeKey } from '../server/edges/roster/keys.ts'
import { createStateMachine, dataFilePrefixIn } from '../store/engines/registry.ts'
import { systemDisk } from '../store/log/disk.ts'
import { lockDirectory } from '../store/log/identity-file.ts'
import { MemoryLogStore } from '../store/log/memory-log-store.ts'
import { startForwarding } from './peer-connections.ts'
import { errorMessage, fatalExit } from './process.ts'
import type { Process, RunningNode } from './running-node.ts'
import { watchDiskSpace } from './storage.ts'

export async function startAsEdge(config: Config, running: Process): Promise<RunningNode> {
  const { clock, logger } = running
  const { inMemory, raftDir } = config
  process.on('SIGHUP', () => logger.info('SIGHUP: an edge has no credentials to reload'))
  const key = readTreeKey(config.tree.keyFile)
  const files = inMemory ? null : await openEdgeFiles(raftDir, publicKeyText(key), logger)
  const upkeep = () => void keepUp().catch(error => logger.warn({}, errorMessage(error)))
  const options = { ...(await optionsOf(config, running, key, files)), onData: upkeep }
  const { edge, node, engine, http } = await startRepairing(config, options)
  const { store, links, ledger, roster } = edge
  let saved = files?.dataAt ?? 0
  const keepUp = async (): Promise<void> => {
    const { needsSnapshot, appliedIndex } = node.status()
    await store.upkeep()
    // Before the first time, a part of the data would later pass for all of it.
    const index = store.durableIndex
    if (needsSnapshot || index === saved || (saved === 0 && index < appliedIndex)) return
    saved = index
    await files?.save(index, edge.feed.voters())
  }
  const stopUpkeep = clock.every(config.snapshot.intervalSec * 1000, upkeep)
  return {
    core: {
      node,
      clientNode: node,
      engine,
      ledger,
      roster,
      identity: options.identity,
      lastRepair: inMemory ? '' : await newestSetAside(systemDisk, raftDir),
      log: new MemoryLogStore(),
      logReader: { needsAfter: null },
      // Notices are for members. An edge has `tree.notices`.
      peers: { send: links.send, reloadCredentials() {}, notify() {}, onNotice() {} },
      tree: links.tree,
      edge: { key },
      quarantine: new AbortController().signal,
    },
    http,
    forwarder: await startForwarding(config, edge.node, {
      // After a restart nginx may still remember the leader. If it gets no stream, it asks again, and this agent refuses the write.
      openStream: (to, onStream) =>
        config.tree.writes ? links.openStream(to, onStream) : onStream(null),
    }),
    serve: server => links.attachHttp(server),
    resign: null,
    leave: async () => stopUpkeep(),
    finish: async () => edge.node.stopAwaitingLeader(),
    stop: edge.stop,
  }
}

/** Starts the edge. If its state machine is damaged, sets it aside and tries again, as the setting `repair` allows. */
async function startRepairing(config: Config, options: EdgeOptions) {
  const { clock, logger: log, identity, inMemory, directory } = options
  const repair = inMemory ? null : createRepair(config, { clock, log, ask: sendToOperatorPort })
  for (;;) {
    await repair?.beforeStart()
    const engine = await createStateMachine(config.machine, {
      directory: inMemory ? null : directory,
    })
    try {
      if (engine.kind === 'keys') {
        const edge = await startEdge(engine, options)
        return { edge, engine, node: edge.node, http: { changeFeed: engine.changes } }
      }
      const edge = await startEdge(engine, options)
      const { name, routes } = engine
      const query = (bytes: Uint8Array) => edge.node.query(bytes)
      const http = { engine: { name, routes, query } }
      return { edge, engine, node: withoutKeyQueries(edge.node), http }
    } catch (error) {
      if (repair === null) throw error
      await repair.afterFailedStart(error, { identity, stateMachine: engine.stateMachine })
    }
  }
}

async function optionsOf(
  config: Config,
  running: Process,
  key: KeyObject,
  files: EdgeFiles | null,
): Promise<EdgeOptions> {
  const { inMemory, raftDir, leaderWaitMs, skippedEntries, tree } = config
  const keep = { bytes: tree.keepBytes, ms: tree.keepMs }
  const exit = fatalExit(config, running.logger)
  const disk = inMemory ? null : watchDiskSpace([raftDir], running, 'this edge takes no entries')
  await disk?.check()
  // In memory it is new for each process, so that nginx's copy of the keys is not continued.
  const incarnation = inMemory ? randomBytes(16).toString('hex') : publicKeyText(key)
  return {
    ...running,
    clusterClock,
    key,
    inMemory,
    leaderWaitMs,
    skippedEntries,
    identity: { clusterId: config.clusterName, nodeId: config.nodeId, incarnation },
    directory: inMemory ? temporaryDirectory() : raftDir,
    address: config.nodes[0]?.address ?? '',
    firstVoters: (tree.voters ?? []).map(({ id, ...voter }) => ({ name: id, ...voter })),
    feeds: tree.feed && { listen: tree.feed.listen, childrenMax: tree.childrenMax, keep },
    seed: randomBytes(4).readUInt32LE(),
    dataAt: files?.dataAt ?? null,
    lastVoters: files?.lastVoters ?? [],
    failedEntry: files?.failedEntry ?? null,
    whyNoRoom: () =>
      disk?.isLow ? `the disk of ${raftDir} is nearly full: free some space` : null,
    onFatal(error) {
      const index = inMemory ? null : failedEntryOf(error)
      if (index !== null) recordFailedEntry(raftDir, { index, problem: errorMessage(error) })
      exit(error, null)
    },
  }
}

// The small files in the data directory of an edge. None of them is precious: without them the edge fetches its data again.
//     edge.json            whose data these are, and up to which entry they have been complete
//     failed-entry.json    an entry at which the last process has ended

const OWNER_FILE = 'edge.json'
const FAILED_ENTRY_FILE = 'failed-entry.json'
const DATA_NAMES = ['machine', 'batches', 'received', 'snapshots', QUARANTINE_FILE]

const owner = z.object({
  /** the public key of the edge: each `join` makes a new one */
  key: z.string(),
  /** null: the edge has never had all data */
  dataAt: z.int().nullable(),
  /** whom it believed then */
  voters: z.array(z.object({ name: z.string(), key: z.string(), address: z.string().nullable() })),
})
const failedEntry = z.object({ index: z.int(), problem: z.string() })
type FailedEntry = z.infer<typeof failedEntry>

interface EdgeFiles {
  readonly dataAt: number | null
  readonly lastVoters: readonly TreeHost[]
  readonly failedEntry: FailedEntry | null
  /** @param index a power loss cannot take the entries up to this one */
  save(index: number, voters: readonly TreeHost[]): Promise<void>
}

/** Locks the directory for as long as the process lives. @throws Error for the operator */
async function openEdgeFiles(directory: string, key: string, logger: Logger): Promise<EdgeFiles> {
  const lock = await lockDirectory(directory)
  process.once('exit', () => lock.release())
  if (existsSync(join(directory, 'identity.json'))) {
    throw new Error(
      `${directory} has the data of a member, but tree.voters makes this node an edge: empty that directory, or set raft_dir to another directory`,
    )
  }
  const file = join(directory, OWNER_FILE)
  const save = (dataAt: number | null, voters: readonly TreeHost[]) =>
    replaceDurably(file, JSON.stringify({ key, dataAt, voters }))
  await finishSetAside(systemDisk, directory)
  const found = await readOrNull(file, owner)
  if (found !== null && found.key !== key) await setFormerDataAside(directory, logger)
  if (found?.key !== key) await save(null, [])
  const failed = await readOrNull(join(directory, FAILED_ENTRY_FILE), failedEntry)
  // The next start tries that entry again: an upgrade or `skip_entries` may have helped.
  await removeIfPresent(systemDisk, join(directory, FAILED_ENTRY_FILE))
  const own = found?.key === key ? found : null
  return { dataAt: own?.dataAt ?? null, lastVoters: own?.voters ?? [], failedEntry: failed, save }
}

/** Synchronous, because the process is about to exit. */
function recordFailedEntry(directory: string, entry: FailedEntry): void {
  try {
    writeFileSync(join(directory, FAILED_ENTRY_FILE), JSON.stringify(entry), { mode: 0o600 })
  } catch {
    // The disk may be what has failed.
  }
}

/** The host has joined again, perhaps a restored cluster, in which the same indexes are other entries. */
async function setFormerDataAside(from: string, logger: Logger): Promise<void> {
  const prefix = await dataFilePrefixIn(from)
  const all = await systemDisk.list(from)
  const names = all.filter(name => DATA_NAMES.includes(name) || name.startsWith(prefix))
  const to = setAsidePath(from, Date.now(), 'joined-again')
  await setAside(systemDisk, from, { moves: [{ from, to, names }], note: null })
  logger.info({ to }, 'this edge has joined again: its former data were moved, and may be deleted')
}

async function readOrNull<Value>(file: string, schema: z.ZodType<Value>): Promise<Value | null> {
  const found = await readJsonFile(systemDisk, file, schema)
  return found === 'unreadable' ? null : found
}
