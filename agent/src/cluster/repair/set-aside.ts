import { join } from 'node:path'
import { z } from 'zod'
import { type Disk, makeDirectoryDurably, writeFileDurably } from '../../store/log/disk.ts'
import { UnusableData } from '../../store/log/log-store.ts'
import { readJsonFile, removeIfPresent } from './repair-files.ts'

/**
 * Directory for damaged files, in the data directory and, if the log is elsewhere, also there. Each repair adds one
 * subdirectory, named by time and reason. The agent never deletes any of them.
 */
export const DAMAGED_DIRECTORY = 'damaged'

const PLAN_FILE = 'repair.json'

const planSchema = z.strictObject({
  moves: z.array(
    z.strictObject({ from: z.string(), to: z.string(), names: z.array(z.string().min(1)) }),
  ),
  /** a file that is written to the data directory after all moves */
  note: z.strictObject({ name: z.string().min(1), text: z.string() }).nullable(),
})

/** Which files to move where, and a file to write afterwards. */
export type SetAsidePlan = z.infer<typeof planSchema>

/**
 * Moves damaged files out of the way, so that the node can create new ones. The plan is written to disk first. After a
 * crash, `finishSetAside` carries out the rest of it.
 */
export async function setAside(disk: Disk, dataDir: string, plan: SetAsidePlan): Promise<void> {
  await writeFileDurably(disk, join(dataDir, PLAN_FILE), Buffer.from(JSON.stringify(plan)))
  await finishSetAside(disk, dataDir)
}

/**
 * Finishes an interrupted `setAside`. Must run before anything in the data directory is opened.
 * @returns whether there was anything to finish
 * @throws UnusableData if the plan cannot be read
 */
export async function finishSetAside(disk: Disk, dataDir: string): Promise<boolean> {
  const file = join(dataDir, PLAN_FILE)
  const plan = await readJsonFile(disk, file, planSchema)
  if (plan === 'unreadable') {
    throw new UnusableData(
      'damage',
      `${file} is damaged, so the repair that it describes cannot be finished. The files it has moved are in ${join(dataDir, DAMAGED_DIRECTORY)}/: move them back and delete repair.json`,
    )
  }
  if (plan === null) return false
  for (const move of plan.moves) await moveFiles(disk, move)
  const { note } = plan
  if (note !== null) {
    await writeFileDurably(disk, join(dataDir, note.name), Buffer.from(note.text))
  }
  await removeIfPresent(disk, file)
  await disk.syncDirectory(dataDir)
  return true
}

/** May be repeated: files that have already been moved are skipped. */
async function moveFiles(
  disk: Disk,
  { from, to, names }: SetAsidePlan['moves'][number],
): Promise<void> {
  await makeDirectoryDurably(disk, to)
  const present = new Set(await disk.list(from))
  for (const name of names) {
    if (present.has(name)) await disk.rename(join(from, name), join(to, name))
  }
  // The target first: after a power failure each name is then in one directory or in both, but never in neither.
  await disk.syncDirectory(to)
  await disk.syncDirectory(from)
}

/** Such as `damaged/2026-11-23T12-50-44.123Z-log-damaged`: sorts by time, and is a valid name on every file system. */
export function setAsidePath(parent: string, wallMs: number, why: string): string {
  const time = new Date(wallMs).toISOString().replaceAll(':', '-')
  return join(parent, DAMAGED_DIRECTORY, `${time}-${why}`)
}

/** Name of the latest subdirectory of `damaged/`; empty if there is none. */
export async function newestSetAside(disk: Disk, dataDir: string): Promise<string> {
  const names = await disk.list(join(dataDir, DAMAGED_DIRECTORY)).catch(() => [])
  return names.sort().at(-1) ?? ''
}
