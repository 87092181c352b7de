/**
 * Downloads and decrypts scheduled backups for a restore. A series is the folder with one cluster's
 * full backups and the log files that continue them.
 *
 *     const series = await openSeries(access, secrets, atMs)
 *     const [backup] = series.backupsUntil(atMs)    // the newest; older ones are fallbacks
 *     const label = await series.fetch(backup, file)
 *     for await (const part of series.logAfter(backup, atMs)) …    // committed entries, in order
 *
 * `secrets` are the operator's recovery keys, which decrypt the files.
 */

import { open } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import { requireRoom } from '../../lib/os/disk-space.ts'
import { assert } from '../../lib/pure/assert.ts'
import { ByteReader } from '../../lib/pure/bytes.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { sizeText } from '../../lib/pure/format.ts'
import { decodeEntry } from '../../raft/codec.ts'
import type { Entry } from '../../raft/types.ts'
import { decodeEnvelope } from '../../store/node/envelope.ts'
import { openStorage } from '../storage/open.ts'
import {
  type Storage,
  type StorageAccess,
  StorageError,
  type StorageLocation,
  type StorageOptions,
  storageLocationText,
} from '../storage/storage.ts'
import { isDiskFull } from '../working-copy.ts'
import { type DataReceiver, decryptAndUnpack, type Label, WrongKey } from './archive.ts'
import {
  ARCHIVE_EXTENSION,
  type FullBackup,
  findLogChain,
  type LogFile,
  listFullBackups,
  SERIES_FOLDER_PATTERN,
} from './names.ts'

/** The maximum number and total size of the log files that are fetched at the same time. */
const PREFETCH = { files: 16, bytes: 8 * 2 ** 20 }
/** A file counts as damaged once this many downloads of it have had invalid content. */
const ATTEMPTS = 3
/** A leader ends a log file after 4 MiB and one more entry. */
const LOG_FILE_BYTES_MAX = 128 * 1024 * 1024
const RESTORED_SERIES_NOTE =
  'Each restore begins a new series, also on a spare host. That series lacks what the original cluster has stored after the restored moment.'

export type LogPart =
  | { readonly kind: 'entries'; readonly entries: readonly Entry[]; readonly label: Label }
  /**
   * The entries directly after `afterIndex` are missing, although the file `next` has later
   * entries. A gap is always the last part that `logAfter` yields.
   */
  | { readonly kind: 'gap'; readonly afterIndex: number; readonly next: FullBackup }

interface Source {
  readonly storage: Storage
  readonly place: StorageLocation
  readonly secrets: readonly string[]
}

export class Series {
  /** The series' location, as an operator names it. */
  readonly text: string
  /** The full backups, oldest first. */
  readonly backups: readonly FullBackup[]
  readonly #source: Source
  /** The series' folder, or null for a single file without a log. */
  readonly #folder: string | null

  constructor(source: Source, folder: string | null, backups: readonly FullBackup[]) {
    this.#source = source
    this.#folder = folder
    this.backups = backups
    this.text = storageLocationText(source.place, folder ?? backups[0]?.path)
  }

  /**
   * Returns the full backups from which a restore to this time can begin, newest first. A null
   * `atMs` means the end of the series.
   */
  backupsUntil(atMs: number | null): FullBackup[] {
    return this.backups.filter(({ timeMs }) => atMs === null || timeMs <= atMs).reverse()
  }

  /** Says from when to when the series has data, by the names of its full backups and log files. */
  async periodText(): Promise<string> {
    const [first] = this.backups
    const last = this.backups.at(-1)
    assert(first !== undefined && last !== undefined, 'a series has a full backup')
    const { storage } = this.#source
    const { files, behindGap } = await findLogChain(storage, this.#folder ?? '', last.index)
    const endMs = files.reduce((latest, { timeMs }) => Math.max(latest, timeMs), last.timeMs)
    const period = `data from ${new Date(first.timeMs).toISOString()} up to ${new Date(endMs).toISOString()}`
    return behindGap === null ? period : `${period}, and more after a gap in the log`
  }

  /**
   * Downloads a full backup to `path`, in the format of `raft-nginx backup FILE`.
   * @throws WrongKey | StorageError | NoRoom | Error; the caller must then delete the file
   */
  fetch(backup: FullBackup, path: string): Promise<Label> {
    return this.#withRetries(backup, async () => {
      const file = await open(path, 'w', 0o600)
      return this.#unpack(backup, 'full', {
        begin: bytes => requireRoom(dirname(path), bytes),
        write: piece => file.writeFile(piece),
      }).finally(() => file.close())
    })
  }

  /**
   * Yields the entries after a full backup, up to the first command that is later than `atMs`.
   * @throws StorageError | Error for a damaged file
   */
  async *logAfter(backup: FullBackup, atMs: number | null): AsyncGenerator<LogPart> {
    if (this.#folder === null) return
    // `files` continue the log without a gap. `behindGap` is the first file after a gap, if any.
    const { storage } = this.#source
    const { files, behindGap } = await findLogChain(storage, this.#folder, backup.index)
    let end = backup.index
    for await (const { entries: fileEntries, label } of this.#fetchAll(files)) {
      const newEntries = fileEntries.filter(({ index }) => index > end)
      const firstTooLate = newEntries.findIndex(entry => atMs !== null && timeOf(entry) > atMs)
      const entries = firstTooLate < 0 ? newEntries : newEntries.slice(0, firstTooLate)
      yield { kind: 'entries', entries, label }
      if (firstTooLate >= 0) return
      end = label.manifest.index
    }

    // If a file has entries beyond those that were yielded, the log has a gap. The gap does not
    // matter if the yielded entries already reach the time `atMs`.
    const next = behindGap ?? this.backups.find(({ index }) => index > end)
    const isTimeReached = atMs !== null && atMs <= (files.at(-1) ?? backup).timeMs
    if (next !== undefined && !isTimeReached) yield { kind: 'gap', afterIndex: end, next }
  }

  /** Yields the contents of the log files in order, and downloads the next few files meanwhile. */
  async *#fetchAll(files: readonly LogFile[]): AsyncGenerator<{ entries: Entry[]; label: Label }> {
    const downloads: Promise<{ entries: Entry[]; label: Label }>[] = []
    let pendingBytes = 0
    for (const [position, file] of files.entries()) {
      for (const next of files.slice(position + downloads.length, position + PREFETCH.files)) {
        if (downloads.length > 0 && pendingBytes + next.bytes > PREFETCH.bytes) break
        const fetched = this.#withRetries(next, () => this.#fetchLog(next))
        // This handler prevents an unhandled rejection. The error is thrown when the file is
        // yielded.
        fetched.catch(() => null)
        downloads.push(fetched)
        pendingBytes += next.bytes
      }
      pendingBytes -= file.bytes
      yield* downloads.splice(0, 1)
    }
  }

  async #fetchLog(file: LogFile): Promise<{ entries: Entry[]; label: Label }> {
    const pieces: Buffer[] = []
    const label = await this.#unpack(file, 'log', {
      begin(bytes) {
        if (bytes > LOG_FILE_BYTES_MAX)
          throw new Error(`it unpacks to more than ${sizeText(LOG_FILE_BYTES_MAX)}`)
      },
      write: piece => pieces.push(piece),
    })
    const reader = new ByteReader(Buffer.concat(pieces))
    const entries: Entry[] = []
    while (reader.remaining > 0) entries.push(decodeEntry(reader))

    const isWhole = entries.length === file.index - file.first + 1
    if (isWhole && entries.every(({ index }, offset) => index === file.first + offset)) {
      return { entries, label }
    }
    throw new Error('its log entries do not match its file name')
  }

  /** Downloads and decrypts a file, and checks that its manifest agrees with its name. */
  async #unpack(
    file: FullBackup,
    kind: Label['manifest']['kind'],
    data: DataReceiver,
  ): Promise<Label> {
    const { storage, secrets } = this.#source
    const label = await decryptAndUnpack(storage.get(file.path, file.bytes), secrets, data)
    if (label.manifest.kind !== kind) throw new Error(`it is not a ${kind} backup`)
    if (this.#folder === null || label.manifest.index === file.index) return label
    throw new Error('its last log entry does not match its file name')
  }

  /** Repeats a download whose content is damaged, and adds the file's location to any error. */
  async #withRetries<Result>(file: FullBackup, read: () => Promise<Result>): Promise<Result> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await read()
      } catch (error) {
        if (isDiskFull(error)) throw error
        const message = `cannot read ${storageLocationText(this.#source.place, file.path)}: ${messageOf(error)}`
        if (error instanceof WrongKey) throw new WrongKey(message)
        // The storage has already retried its requests.
        if (error instanceof StorageError)
          throw new StorageError(message, { isTransient: error.isTransient })
        if (attempt === ATTEMPTS) throw new Error(message)
      }
    }
  }
}

/**
 * Opens the series that has a full backup from before `atMs`. If several series qualify, the
 * operator must name one. Picking the newest would be unsafe, because it may belong to a cluster
 * that was restored only as a test.
 * @param access a backup location, one series in it, or the file of one full backup. For a single
 * file, the result has one backup, whose `timeMs` and `index` are 0.
 * @param secrets recovery keys, of which one must decrypt the files
 * @throws Error with a message for the operator
 */
export async function openSeries(
  access: StorageAccess,
  secrets: readonly string[],
  atMs: number | null,
  options?: StorageOptions,
): Promise<Series> {
  const text = storageLocationText(access.place)
  if (text.endsWith(ARCHIVE_EXTENSION)) {
    const place = parentOf(access.place)
    const source = { storage: await openStorage({ ...access, place }, options), place, secrets }
    return new Series(source, null, [{ path: basename(text), bytes: 0, timeMs: 0, index: 0 }])
  }

  const source = { storage: await openStorage(access, options), place: access.place, secrets }
  const allSeries = await listSeries(source)
  const [found, ...others] = allSeries.filter(series => series.backupsUntil(atMs).length > 0)
  if (found !== undefined && others.length === 0) return found

  if (allSeries.length === 0) throw new Error(`there is no backup in ${text}`)
  const lines: string[] = []
  for (const series of allSeries) lines.push(`  ${series.text}    ${await series.periodText()}`)
  if (found) lines.push(RESTORED_SERIES_NOTE)
  const problem = found ? 'has several series of backups; name one' : 'has no backup that old'
  throw new Error(`${text} ${problem}:\n${lines.join('\n')}`)
}

/** Lists the series in a location. A location that contains `full/` is itself a series. */
async function listSeries(source: Source): Promise<Series[]> {
  const found: Series[] = []
  for await (const { name } of source.storage.list('')) {
    if (name !== 'full/' && !SERIES_FOLDER_PATTERN.test(name)) continue
    const folder = name === 'full/' ? '' : name
    const backups = await listFullBackups(source.storage, folder)
    if (backups.length > 0) found.push(new Series(source, folder, backups))
  }
  return found
}

function parentOf(place: StorageLocation): StorageLocation {
  if (place.kind === 'directory') return { ...place, path: dirname(place.path) }
  return { ...place, prefix: place.prefix.split('/').slice(0, -1).join('/') }
}

/** Returns an entry's time, or 0 if it is not a command: only commands have a time. */
function timeOf({ kind, payload }: Entry): number {
  return kind === 'command' ? decodeEnvelope(payload).timeMs : 0
}
