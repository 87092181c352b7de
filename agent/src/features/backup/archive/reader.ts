/**
 * Reads a series for a restore.
 *
 *     const series = await openSeries(access, secrets, atMs)
 *     const [backup] = series.backupsUntil(atMs)                     // the others are older, in case this one is damaged
 *     const label = await series.fetch(backup, file)
 *     for await (const part of series.logAfter(backup, atMs)) …      // committed entries, without a gap
 */
import { open } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import { ByteReader } from '../../../lib/bytes.ts'
import { messageOf } from '../../../lib/error-message.ts'
import { decodeEnvelope } from '../../../node/envelope.ts'
import { decodeEntry } from '../../../raft/codec.ts'
import type { Entry } from '../../../raft/types.ts'
import { openStorage } from '../storage/open.ts'
import {
  type Access,
  placeText,
  type Storage,
  StorageError,
  type StorageLocation,
  type StorageOptions,
} from '../storage/storage.ts'
import { type Label, unpack, WrongKey } from './archive.ts'
import {
  EXTENSION,
  type FullBackup,
  type LogFile,
  listFullBackups,
  logChain,
  SERIES,
} from './names.ts'

/** The maximum number and total size of the log files that are fetched at the same time. */
const PREFETCH = { files: 16, bytes: 8 * 2 ** 20 }
/** A file counts as damaged after this many damaged downloads. */
const ATTEMPTS = 3

export type LogPart =
  | { readonly kind: 'entries'; readonly entries: readonly Entry[]; readonly label: Label }
  /** A gap is the last part if wanted entries may be missing although the series has later ones. */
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
    this.text = placeText(source.place, folder ?? backups[0]?.path)
  }

  /**
   * Returns the full backups from which a restore to this time can begin, newest first. A null
   * `atMs` means the end of the series.
   */
  backupsUntil(atMs: number | null): FullBackup[] {
    return this.backups.filter(({ timeMs }) => atMs === null || timeMs <= atMs).reverse()
  }

  /** Writes what `raft-nginx backup FILE` would have written. @throws WrongKey | StorageError | Error; delete the file then */
  fetch(backup: FullBackup, path: string): Promise<Label> {
    return this.#withRetries(backup, async () => {
      const file = await open(path, 'w', 0o600)
      return this.#unpack(backup, 'full', piece => file.writeFile(piece)).finally(() =>
        file.close(),
      )
    })
  }

  /**
   * Yields the entries after a full backup, up to the first command that is later than `atMs`.
   * @throws StorageError | Error for a damaged file
   */
  async *logAfter(backup: FullBackup, atMs: number | null): AsyncGenerator<LogPart> {
    if (this.#folder === null) return
    const { files, behindGap } = await logChain(this.#source.storage, this.#folder, backup.index)
    let end = backup.index
    for await (const { entries: all, label } of this.#fetchAll(files)) {
      const fresh = all.filter(({ index }) => index > end)
      const late = fresh.findIndex(entry => atMs !== null && timeOf(entry) > atMs)
      yield { kind: 'entries', entries: late < 0 ? fresh : fresh.slice(0, late), label }
      if (late >= 0) return
      end = label.manifest.index
    }
    const next = behindGap ?? this.backups.find(({ index }) => index > end)
    const isReached = atMs !== null && atMs <= (files.at(-1) ?? backup).timeMs
    if (next !== undefined && !isReached) yield { kind: 'gap', afterIndex: end, next }
  }

  async *#fetchAll(files: readonly LogFile[]): AsyncGenerator<{ entries: Entry[]; label: Label }> {
    const begun: Promise<{ entries: Entry[]; label: Label }>[] = []
    let bytes = 0
    for (const [at, file] of files.entries()) {
      for (const next of files.slice(at + begun.length, at + PREFETCH.files)) {
        if (begun.length > 0 && bytes + next.bytes > PREFETCH.bytes) break
        const fetched = this.#withRetries(next, () => this.#fetchLog(next))
        // A failed fetch throws only when its turn comes.
        fetched.catch(() => null)
        begun.push(fetched)
        bytes += next.bytes
      }
      bytes -= file.bytes
      yield* begun.splice(0, 1)
    }
  }

  async #fetchLog(file: LogFile): Promise<{ entries: Entry[]; label: Label }> {
    const pieces: Buffer[] = []
    const label = await this.#unpack(file, 'log', piece => pieces.push(piece))
    const reader = new ByteReader(Buffer.concat(pieces))
    const entries: Entry[] = []
    while (reader.remaining > 0) entries.push(decodeEntry(reader))
    const isWhole = entries.length === file.index - file.first + 1
    if (isWhole && entries.every(({ index }, at) => index === file.first + at)) {
      return { entries, label }
    }
    throw new Error('its log entries do not match its file name')
  }

  async #unpack(
    file: FullBackup,
    kind: Label['manifest']['kind'],
    onData: (piece: Buffer) => unknown,
  ): Promise<Label> {
    const { storage, secrets } = this.#source
    const label = await unpack(storage.get(file.path, file.bytes), secrets, onData)
    if (label.manifest.kind !== kind) throw new Error(`it is not a ${kind} backup`)
    if (this.#folder === null || label.manifest.index === file.index) return label
    throw new Error('its last log entry does not match its file name')
  }

  async #withRetries<Result>(file: FullBackup, read: () => Promise<Result>): Promise<Result> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await read()
      } catch (error) {
        const message = `cannot read ${placeText(this.#source.place, file.path)}: ${messageOf(error)}`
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
 * Finds the series that has a backup from before `atMs`. It never chooses among several: the newest may be that of a drill.
 * @param access names a place, one series in it, or the file of one full backup, whose time and index are then 0
 * @param secrets recovery keys, of which one must fit
 * @throws Error for the operator
 */
export async function openSeries(
  access: Access,
  secrets: readonly string[],
  atMs: number | null,
  options?: StorageOptions,
): Promise<Series> {
  const text = placeText(access.place)
  if (text.endsWith(EXTENSION)) {
    const place = parentOf(access.place)
    const source = { storage: await openStorage({ ...access, place }, options), place, secrets }
    return new Series(source, null, [{ path: basename(text), bytes: 0, timeMs: 0, index: 0 }])
  }
  const source = { storage: await openStorage(access, options), place: access.place, secrets }
  const all = await seriesIn(source)
  const [found, ...others] = all.filter(series => series.backupsUntil(atMs).length > 0)
  if (found !== undefined && others.length === 0) return found
  if (all.length === 0) throw new Error(`there is no backup in ${text}`)
  const lines = all.map(({ text, backups }) => {
    const [from, to] = [backups[0], backups.at(-1)].map(each => new Date(each?.timeMs ?? 0))
    return `\n  ${text}    full backups from ${from?.toISOString()} to ${to?.toISOString()}`
  })
  const problem = found ? 'has several series of backups; name one' : 'has no backup that old'
  throw new Error(`${text} ${problem}:${lines.join('')}`)
}

async function seriesIn(source: Source): Promise<Series[]> {
  const found: Series[] = []
  for await (const { name } of source.storage.list('')) {
    if (name !== 'full/' && !SERIES.test(name)) continue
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
