/**
 * Replays a backup up to the time that the operator has asked for, on behalf of `recovery.ts`.
 * There are two sources: a file of `raft-nginx backup FILE`, or a series, which is the folder of
 * one cluster's scheduled full backups and log files. The result is a `Replay`: a temporary engine
 * that holds the data.
 *
 * A file's `label` is what it holds besides its data: a manifest with its time, the leader's
 * `agent.json`, and the leader's key file. The key file (`certificates.key`) decrypts the private
 * keys of the stored certificates.
 */

import { join } from 'node:path'
import { failure, usageError } from '../../cli/command-error.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { isObject, type RawSettings } from '../../platform/settings/overrides.ts'
import { BUILT_IN_ENGINES } from '../../store/api/built-in-names.ts'
import { DEFAULT_ENGINE } from '../../store/engines/registry.ts'
import { committed } from '../../store/node/applier.ts'
import { type Label, WrongKey } from '../archive/archive.ts'
import type { FullBackup } from '../archive/names.ts'
import type { Series } from '../archive/reader.ts'
import { StorageError } from '../storage/storage.ts'
import { copyBackup, isDiskFull } from '../working-copy.ts'
import { Replay } from './replay.ts'

export interface ReplayOptions {
  /** The moment to restore in Unix ms, or null for the latest one. */
  readonly atMs: number | null
  /** The value of `--machine`. */
  readonly machine: string | undefined
  /** An empty working directory. */
  readonly directory: string
  /** Prints a line of progress. */
  readonly say: (line: string) => void
}

export interface ReplayResult {
  /** The replayed engine, which the caller must close. */
  readonly replay: Replay
  readonly machine: string
  /** The time of the data in Unix ms, or null if the backup has no time. */
  readonly momentMs: number | null
  /** The series, if the replay was to stop at a chosen time. */
  readonly continuedBy: Series | null
  /** The key files in the backup, newest first. */
  readonly keyFiles: readonly string[]
  /** The `agent.json` of the member that has made the backup, or null if the backup has none. */
  readonly settings: RawSettings | null
  /** One message for each newer full backup that was skipped because it cannot be read. */
  readonly damaged: readonly string[]
  /** Warnings on how the result differs from what was asked for. */
  readonly warnings: readonly string[]
}

/** With milliseconds, because the operator may pass it to `--at`. */
export function exactTimeText(unixMs: number): string {
  return new Date(unixMs).toISOString()
}

/** Loads a file of `raft-nginx backup FILE`, which has no log, keys or settings. */
export async function replayFile(file: string, options: ReplayOptions): Promise<ReplayResult> {
  const { atMs, machine = DEFAULT_ENGINE, directory } = options
  if (atMs !== null) {
    throw usageError(`${file} is a single snapshot without a log, so --at does not work with it`)
  }
  const copy = join(directory, 'copy')
  await copyBackup(file, copy, machine)
  const replay = await Replay.open(machine, join(directory, 'machine'), { file, copy })
  const noLabel = { momentMs: null, keyFiles: [], settings: null }
  return { replay, machine, ...noLabel, continuedBy: null, damaged: [], warnings: [] }
}

/** Loads the newest readable full backup before `atMs`, and applies the log up to that time. */
export async function replaySeries(series: Series, options: ReplayOptions): Promise<ReplayResult> {
  const { atMs } = options
  const { backup, label, ...loaded } = await loadNewestIntactBackup(series, options)
  const { replay, damaged } = loaded
  const keyFiles = new Set([label.keyFile])
  /** `endMs` is the time up to which the replayed data is complete. */
  let endMs = label.manifest.timeMs
  if (atMs !== null && atMs < endMs) {
    await replay.close()
    throw failure(
      `${series.text} is from ${exactTimeText(endMs)}, which is after --at ${exactTimeText(atMs)}: choose a later time, or an older backup`,
    )
  }

  try {
    for await (const part of series.logAfter(backup, atMs)) {
      if (part.kind === 'gap')
        throw new Error(
          `${series.text} has a gap: the log after entry ${part.afterIndex} is missing; the next file is ${part.next.path}`,
        )
      await replay.apply(part.entries)
      keyFiles.add(part.label.keyFile)
      // `committed` decodes an entry, which reveals its time. The times of entries may go
      // backwards, because a new leader's clock may be behind. So `endMs` is the maximum of all
      // times.
      endMs = part.entries.reduce(
        (latest, entry) => Math.max(latest, committed(entry).timeMs),
        Math.max(endMs, part.label.manifest.timeMs),
      )
    }
  } catch (error) {
    // An error is ignored if the data is already complete up to the requested time.
    if (atMs === null || atMs > endMs) {
      await replay.close()
      // After a storage error or a full disk, the rest of the log may be intact. So the message must not suggest
      // an earlier `--at`: an operator who followed that advice would lose the later entries
      // needlessly.
      if (error instanceof StorageError || isDiskFull(error)) throw error
      const advice = `The backup is complete up to ${exactTimeText(endMs)}. To restore only that much, add: --at ${exactTimeText(endMs)}`
      throw failure([...damaged, messageOf(error), advice].join('\n'))
    }
  }

  return {
    ...loaded,
    momentMs: Math.min(endMs, atMs ?? endMs),
    continuedBy: atMs === null ? null : series,
    keyFiles: [...keyFiles].reverse(),
    warnings: endWarnings(backup, endMs, atMs),
  }
}

/**
 * Loads the newest full backup that can be read. An older backup serves as well, because the log
 * after it leads to the same data.
 */
async function loadNewestIntactBackup(series: Series, options: ReplayOptions) {
  const { atMs, directory, say } = options
  const damaged: string[] = []
  for (const backup of series.backupsUntil(atMs)) {
    // The index is 0 if the operator has named a single file instead of a series.
    const file =
      backup.index === 0 ? series.text : `the full backup of ${exactTimeText(backup.timeMs)}`
    say(`read ${file}${backup.index === 0 ? '' : ` in ${series.text}, and the log after it`}`)

    const copy = join(directory, 'copy')
    const label = await series.fetch(backup, copy).catch((error: Error) => error)
    // `WrongKey` means that the operator's recovery key does not decrypt the file.
    if (label instanceof WrongKey) throw failure([...damaged, label.message].join('\n'))
    if (isDiskFull(label)) throw label
    if (label instanceof StorageError && label.isTransient) throw label
    if (label instanceof Error) {
      damaged.push(label.message)
      continue
    }

    const settings = settingsIn(label)
    const machine = machineOf(settings, options)
    const replay = await Replay.open(machine, join(directory, 'machine'), { file, copy })
    return { backup, label, settings, machine, replay, damaged }
  }
  throw failure(damaged.join('\n'))
}

function settingsIn({ agentJson }: Label): RawSettings {
  const settings: unknown = parsedOrNull(() => JSON.parse(agentJson))
  return isObject(settings) ? settings : {}
}

/**
 * Returns the name of the engine. A custom engine would run as root here, so only the
 * operator may name one, never the backup.
 */
function machineOf({ machine = DEFAULT_ENGINE }: RawSettings, options: ReplayOptions): string {
  const name = options.machine ?? BUILT_IN_ENGINES.find(builtIn => builtIn === machine)
  if (name !== undefined) return name
  throw failure(
    `the backup is from the engine ${JSON.stringify(machine)}: put its file on this host, and name it with --machine`,
  )
}

/** Returns a warning if the restored data may end earlier than the operator expects. */
function endWarnings(backup: FullBackup, endMs: number, atMs: number | null): string[] {
  if (backup.index === 0)
    return [
      'this is one file, without the log after it. To restore a later time, give the backup directory',
    ]
  if (atMs === null || atMs <= endMs) return []
  return [
    `the backup has no write between ${exactTimeText(endMs)} and --at ${exactTimeText(atMs)}: there was none, or it was not shipped`,
  ]
}
