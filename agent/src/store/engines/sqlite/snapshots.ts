import { once } from 'node:events'
import type { Worker } from 'node:worker_threads'
import { writeSynced } from '../../../lib/os/files.ts'
import { startWorkerThread } from '../../../lib/os/worker-files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { asLogIndex, asTerm, type Identity } from '../../../raft/types.ts'
import {
  type Applied,
  type BackupInfo,
  type ClusterStart,
  MachineDamaged,
  type SnapshotView,
} from '../../../sdk/engine/state-machine.ts'
import { StateHash } from '../state-hash.ts'
import {
  appendTrailer,
  type ChecksumTrailer,
  verifyTrailer,
  withTrailer,
} from './checksums/checksum-trailer.ts'
import { isDamageError } from './error-codes.ts'
import type {
  ExpectedSnapshot,
  SnapshotAnswer,
  SnapshotRequest,
  SnapshotWorkerData,
  StoredProgress,
} from './snapshot-worker.ts'

const WORKER = 'engines/sqlite/snapshot-worker'
/** A copy pauses after each step, 4 MiB with pages of 8 KiB, to leave time for other writes. */
const STEP_PAGES = 512
const PAUSE_MS = 4
const SYNC_BYTES = 16 * 1024 * 1024

export interface FileSnapshotView extends SnapshotView {
  /** Like `release`, but resolves when the database is closed. */
  close(): Promise<void>
}

interface ViewOptions {
  /** Rejects if the copy has a page that the database never had. */
  readonly verify: (copy: ChecksumTrailer) => Promise<void>
  /** Called once, when the view has closed the database. */
  readonly onClose: (view: FileSnapshotView) => void
}

/** Opens a view of the last commit. It does not change while the writer goes on. */
export async function openSnapshotView(
  file: string,
  { verify, onClose }: ViewOptions,
): Promise<FileSnapshotView> {
  const thread = new SnapshotThread(file)
  let closed: Promise<void> | null = null
  const close = () => {
    closed ??= thread.close().finally(() => onClose(view))
    return closed
  }
  const progress = await thread.send({ kind: 'pin' }).catch(async error => {
    await thread.close()
    throw error
  })
  const view: FileSnapshotView = {
    applied: toApplied(progress),
    writeTo: async to => {
      await thread.send({ kind: 'copy', to })
      await appendTrailer(to, verify)
    },
    release: () => void close(),
    close,
  }
  return view
}

/** A view of a database in memory, which is small. @param content what its file would contain */
export function memorySnapshot(applied: Applied, content: Buffer): SnapshotView {
  const image = withTrailer(content)
  return { applied, writeTo: file => writeSynced(file, image), release: () => undefined }
}

type UnverifiedSnapshot = Omit<ExpectedSnapshot, 'hasChecksums'>

/** See `StateMachine.inspect`. */
export function inspectFile(expected: UnverifiedSnapshot, identity: Identity): Promise<Applied> {
  return updateSnapshot(expected, (thread, snapshot) =>
    thread.send({ kind: 'inspect', ...snapshot, identity }),
  )
}

/** See `StateMachine.adopt`. */
export function adoptFile(
  expected: UnverifiedSnapshot,
  identity: Identity,
  chooseStart: (backup: BackupInfo) => ClusterStart,
): Promise<Applied> {
  return updateSnapshot(expected, async (thread, snapshot) => {
    const progress = await thread.send({ kind: 'inspect-backup', ...snapshot })
    const clusterId = progress?.clusterId ?? ''
    const applied = toApplied(progress)
    const start = chooseStart({ clusterId, applied, configuration: applied.configuration })
    return thread.send({ kind: 'adopt', file: snapshot.file, identity, start })
  })
}

/**
 * Verifies all pages and rows of a database that has no page checksums, as far as SQLite can.
 * @throws MachineDamaged
 */
export async function requireUndamaged(
  file: string,
  checksummedTable: string | null,
): Promise<void> {
  await withThread(file, thread => thread.send({ kind: 'verify-database', checksummedTable }))
}

/** Verifies the page checksums of a snapshot, lets `act` change it, and appends new checksums. */
async function updateSnapshot(
  expected: UnverifiedSnapshot,
  act: (thread: SnapshotThread, snapshot: ExpectedSnapshot) => Promise<StoredProgress | null>,
): Promise<Applied> {
  const hasChecksums = (await verifyTrailer(expected.file)) !== null
  const progress = await withThread(expected.file, thread =>
    act(thread, { ...expected, hasChecksums }),
  )
  await appendTrailer(expected.file)
  return toApplied(progress)
}

async function withThread(
  file: string,
  act: (thread: SnapshotThread) => Promise<StoredProgress | null>,
): Promise<StoredProgress | null> {
  const thread = new SnapshotThread(file)
  try {
    return await act(thread)
  } catch (cause) {
    const problem = messageOf(cause)
    if (isDamageError(cause)) throw new MachineDamaged(file, problem, { cause })
    throw new Error(`${file}: ${problem}`, { cause })
  } finally {
    await thread.close()
  }
}

function toApplied(progress: StoredProgress | null): Applied {
  if (progress === null) throw new Error('its table _raft has no row with the applied position')
  const { index, term, configuration, chain } = progress
  const chainHash = new StateHash(chain).hash()
  return { index: asLogIndex(index), term: asTerm(term), configuration, chainHash }
}

/** Runs one snapshot-worker.ts, one request at a time. */
class SnapshotThread {
  readonly #worker: Worker
  #busy = false

  constructor(file: string) {
    this.#worker = startWorkerThread<SnapshotWorkerData>(WORKER, {
      file,
      stepPages: STEP_PAGES,
      pauseMs: PAUSE_MS,
      syncBytes: SYNC_BYTES,
    })
  }

  /** @throws the thread's error; "… was aborted" if `close` ended the thread meanwhile */
  async send(request: SnapshotRequest): Promise<StoredProgress | null> {
    this.#busy = true
    const settled = new AbortController()
    const exited = once(this.#worker, 'exit', settled).then(() => {
      throw new Error(`snapshot step "${request.kind}" was aborted`)
    })
    const answered = once(this.#worker, 'message', settled)
    this.#worker.postMessage(request)
    try {
      const [answer] = (await Promise.race([answered, exited])) as [SnapshotAnswer]
      if (answer.kind === 'done') return answer.progress
      throw Object.assign(new Error(answer.message), { code: answer.code })
    } finally {
      this.#busy = false
      for (const promise of [answered, exited]) promise.catch(() => undefined)
      settled.abort()
    }
  }

  /** Closes the database and ends the thread. A copy under way is aborted. */
  async close(): Promise<void> {
    try {
      if (!this.#busy) await this.send({ kind: 'release' })
    } finally {
      await this.#worker.terminate()
    }
  }
}
