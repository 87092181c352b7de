/**
 * Names and lists the files of scheduled backups. A series is the folder with one cluster's full
 * backups and log files. A restored cluster starts a new series, so it never touches the files of
 * the old cluster. Later releases must still read these names.
 *
 *     prod-3fa94c1e/                         a series: the cluster's name, and a random id
 *       full/2026-03-01T060000.120Z-4711.tar.gz.age             all data up to log entry 4711
 *       log/0000000000004720-from-4712-2026-03-01T060004.250Z.tar.gz.age   entries 4712 to 4720
 *
 * The name of a log file begins with the index of its last entry, so a listing of the folder can
 * start at any index. Log files may overlap, because two leaders can have uploaded the same
 * committed entries. A file contains no write that was made after the time in its name.
 */

import type { Json } from '../../lib/pure/json-type.ts'
import type { fullBackup } from '../schedule/api-types.ts'
import type { ListedFile, Storage } from '../storage/storage.ts'

export type FullBackup = Json<typeof fullBackup>

export interface LogFile extends FullBackup {
  /** The index of the first log entry that the file contains. */
  readonly first: number
}

/** The format version of the files that this release writes. */
export const ARCHIVE_FORMAT = 1
export const ARCHIVE_EXTENSION = '.tar.gz.age'
/** Matches the folder name of a series. */
export const SERIES_FOLDER_PATTERN = /^[\w.-]+-[0-9a-f]{8}\/$/
const TIME = String.raw`(?<time>\d{4}-\d\d-\d\dT\d{6}\.\d{3}Z)`
const NAMES = {
  full: new RegExp(String.raw`^${TIME}-(?<index>\d+)\.tar\.gz\.age$`),
  log: new RegExp(String.raw`^(?<index>\d{16})-from-(?<first>\d+)-${TIME}\.tar\.gz\.age$`),
}

/**
 * Returns the folder of a series, which ends in `/`.
 * @param id 8 hexadecimal digits
 */
export function seriesName(cluster: string, id: string): string {
  return `${cluster.replace(/^\.|[^\w.-]/g, '_')}-${id}/`
}

export function fullBackupPath(series: string, file: Pick<FullBackup, 'timeMs' | 'index'>): string {
  return `${series}full/${timeInName(file.timeMs)}-${file.index}${ARCHIVE_EXTENSION}`
}

export function logFilePath(series: string, file: Omit<LogFile, 'path' | 'bytes'>): string {
  return `${series}log/${padded(file.index)}-from-${file.first}-${timeInName(file.timeMs)}${ARCHIVE_EXTENSION}`
}

/** Lists the full backups of a series, oldest first. */
export async function listFullBackups(storage: Storage, series: string): Promise<FullBackup[]> {
  const found: FullBackup[] = []
  for await (const listed of storage.list(`${series}full/`)) {
    const file = parseListedFile(series, 'full', listed)
    if (file !== null) found.push(file)
  }
  return found.sort((a, b) => a.index - b.index || a.timeMs - b.timeMs)
}

/**
 * Finds the log files that continue the log without a gap after the entry `after`. If the log has a
 * gap after these files, `behindGap` is the first file after that gap.
 */
export async function findLogChain(
  storage: Storage,
  series: string,
  after: number,
): Promise<{ readonly files: LogFile[]; readonly behindGap: LogFile | null }> {
  const files: LogFile[] = []
  let behindGap: LogFile | null = null
  // The listing is sorted by the files' last entries.
  for await (const listed of storage.list(`${series}log/`, padded(after + 1))) {
    const file = parseListedFile(series, 'log', listed)
    if (file === null) continue
    const end = files.at(-1)?.index ?? after
    if (file.first > end + 1) behindGap ??= file
    else if (file.index > end) {
      files.push(file)
      behindGap = null
    }
  }
  return { files, behindGap }
}

/** Parses a listed file's name. Returns null if it is not the name of a backup file. */
function parseListedFile(
  series: string,
  kind: keyof typeof NAMES,
  { name, bytes }: ListedFile,
): LogFile | null {
  const { time, index, first } = NAMES[kind].exec(name)?.groups ?? {}
  const timeMs = Date.parse(time?.replace(/T(\d\d)(\d\d)/, 'T$1:$2:') ?? '')
  if (Number.isNaN(timeMs)) return null
  const path = `${series}${kind}/${name}`
  return { path, bytes, timeMs, index: Number(index), first: Number(first ?? 0) }
}

/** Formats a time without colons, which some file systems refuse. */
function timeInName(timeMs: number): string {
  return new Date(timeMs).toISOString().replaceAll(':', '')
}

function padded(index: number): string {
  return String(index).padStart(16, '0')
}
