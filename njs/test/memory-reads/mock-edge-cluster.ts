/** A mock cluster with edge reads. The agent's real cache filler copies a store that the test writes. */

import path from 'node:path'
import { CacheFiller } from '../../../agent/src/keys/memory-reads/filler.ts'
import type { PublicAccess } from '../../../agent/src/keys/memory-reads/rows.ts'
import type { CacheSource, EntryChange } from '../../../agent/src/keys/memory-reads/source.ts'
import { SystemClock } from '../../../agent/src/lib/os/clock.ts'
import { CacheClient } from '../../../agent/src/platform/nginx-memory.ts'
import type { KeyedRow, KvRow } from '../../../agent/src/store/api/kv/row.ts'
import { until } from '../../../scripts/lib/until.ts'
import {
  type MockCluster,
  Nginx,
  startMockCluster,
  type TestScope,
} from '../gateway/mock-cluster.ts'
import { type RawAnswer, request, send } from '../gateway/raw-client.ts'

const PAGE_KEYS = 300
/** Maximum number of log entries whose changes are kept. */
const KEPT_MAX = 4_000

/** Applies log entries one after another, like a node. */
export class TestStore implements CacheSource {
  readonly rows = new Map<string, KvRow>()
  /** how old the applied state may be; null: unknown, because there was never a leader */
  ageMs: number | null = 0
  /** changes that are still available */
  changes: EntryChange[] = []
  #deletions = 0
  #last = 0
  #since = 0
  #listeners = new Set<() => void>()

  access: PublicAccess = { version: 0, open: null }

  publicAccess(): PublicAccess {
    return this.access
  }

  feedStart(): number {
    return this.#since
  }

  lastApplied(): number {
    return this.#last
  }

  changesAfter(after: number): readonly EntryChange[] | null {
    return after < this.#since ? null : this.changes.filter(entry => entry.index > after)
  }

  onApplied(changed: () => void): () => void {
    this.#listeners.add(changed)
    return () => this.#listeners.delete(changed)
  }

  async rowsAfter(after: Uint8Array | null): Promise<readonly KeyedRow[]> {
    const past = after === null ? '' : Buffer.from(after).toString('latin1')
    const keys = [...this.rows.keys()].filter(key => key > past || after === null).sort()
    const page = keys.slice(0, PAGE_KEYS)
    return page.flatMap(key => {
      const row = this.rows.get(key)
      return row === undefined ? [] : [{ key: Buffer.from(key, 'latin1'), ...row }]
    })
  }

  async row(key: Uint8Array): Promise<KeyedRow | null> {
    const row = this.rows.get(Buffer.from(key).toString('latin1'))
    return row === undefined ? null : { key, ...row }
  }

  deletions(): number {
    return this.#deletions
  }

  isTrusted(): boolean {
    return true
  }

  stalenessMs(): number | null {
    return this.ageMs
  }

  /** Applies one entry and returns its index. Strings are encoded as UTF-8; a value of null deletes the key. */
  write(...pairs: readonly (readonly [string | Uint8Array, string | Uint8Array | null])[]): number {
    this.#last += 1
    const changes = pairs.map(([given, text]) => {
      const key = bytes(given)
      const name = Buffer.from(key).toString('latin1')
      const row = text === null ? null : this.#row(name, bytes(text))
      if (row === null) this.#deletions += Number(this.rows.delete(name))
      else this.rows.set(name, row)
      return { key, value: row?.value ?? null, row }
    })
    this.changes.push({ index: this.#last, changes })
    if (this.changes.length > KEPT_MAX) {
      const dropped = this.changes.splice(0, KEPT_MAX / 2)
      this.#since = dropped.at(-1)?.index ?? this.#since
    }
    for (const listener of this.#listeners) listener()
    return this.#last
  }

  #row(name: string, value: Uint8Array): KvRow {
    const createIndex = this.rows.get(name)?.createIndex ?? this.#last
    const indexes = { createIndex, modifyIndex: this.#last, lockIndex: 0 }
    return { value, ...indexes, flags: 0n, session: '', contentType: '' }
  }

  /** Discards all changes, as a restart or an installed snapshot does. The filler then needs a full copy. */
  discardChanges(): void {
    this.changes = []
    this.#since = this.#last
  }
}

function bytes(given: string | Uint8Array): Uint8Array {
  return typeof given === 'string' ? Buffer.from(given, 'utf8') : given
}

export interface MockEdgeCluster extends MockCluster {
  readonly socket: string
  readonly store: TestStore
  /** the current one: `restartAgent` starts a new one */
  filler(): CacheFiller
  client(): CacheClient
  restartAgent(epoch?: string): Promise<void>
  /** the current one: `restartNginx` starts a new one */
  currentNginx(): Nginx
  /** Stops the master with this signal and starts nginx again with the same files. */
  restartNginx(signal: 'SIGTERM' | 'SIGKILL'): Promise<void>
  /** Sends `GET /key/<key>?stale`. */
  read(key: string, query?: string, ...headers: string[]): Promise<RawAnswer>
  /** Resolves when nginx's cache is up to date. */
  untilCached(): Promise<void>
}

export const EPOCH = '1 the-only-history'
export const TIMEOUT_MS = 1_000

/** @param args added to the renderer's command line */
export async function startMockEdgeCluster(
  t: TestScope,
  ...args: string[]
): Promise<MockEdgeCluster> {
  const cluster = await startMockCluster(t, '--edge-reads', '4m', '--workers', '2', ...args)
  const socket = path.join(cluster.nginx.prefix, 'run/edge.sock')
  const store = new TestStore()
  let client = new CacheClient(socket, TIMEOUT_MS)
  let filler = fillerOf(store, client)
  filler.start()
  const end = async () => {
    await filler.stop()
    client.close()
  }
  t.teardown(end)
  const restartAgent = async (epoch?: string) => {
    await end()
    client = new CacheClient(socket, TIMEOUT_MS)
    filler = fillerOf(store, client, epoch)
    filler.start()
  }
  const read = (key: string, query = 'stale', ...headers: string[]) =>
    send(cluster.port, request('GET', `/key/${key}?${query}`, ...headers))
  const untilCached = () =>
    until('the cache is up to date', () => {
      const { state, index } = filler.status()
      return state === 'following' && index === store.lastApplied()
    })
  let nginx = cluster.nginx
  const restartNginx = async (signal: 'SIGTERM' | 'SIGKILL') => {
    await nginx.stop(signal)
    // Rendering removes the socket that a killed nginx has left, as when an operator starts it.
    if ((await cluster.render()) !== 0) throw new Error('the rendered configuration was refused')
    nginx = await Nginx.start(nginx.prefix, cluster.port)
    const started = nginx
    t.teardown(() => started.stop())
  }
  await untilCached()
  return {
    ...cluster,
    currentNginx: () => nginx,
    restartNginx,
    socket,
    store,
    filler: () => filler,
    client: () => client,
    restartAgent,
    read,
    untilCached,
  }
}

function fillerOf(store: TestStore, client: CacheClient, epoch = EPOCH): CacheFiller {
  return new CacheFiller({
    header: { epoch, node: 'node0', only: [] },
    source: store,
    post: body => client.post(body),
    clock: new SystemClock(),
    logger: { info() {}, warn() {}, error() {} },
    fullRetryMs: 300,
  })
}

export function servedBy(answer: RawAnswer): string | undefined {
  return answer.headers.get('x-raft-served-by')
}
