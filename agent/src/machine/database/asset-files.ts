/** Finds the files of a module's `assets`, for a deployment and for `test()`. All that it finds becomes public. */
import { existsSync, readdirSync, realpathSync, statSync } from 'node:fs'
import { join, relative, sep } from 'node:path'

export interface AssetFile {
  /** The file's path below the folder. */
  readonly name: string
  /** The absolute path, with all links resolved. */
  readonly path: string
  readonly bytes: number
}

export interface AssetFolder {
  readonly files: AssetFile[]
  /** Each link that was left out, with the reason. */
  readonly skipped: string[]
}

/** Leaves out hidden files, and links that do not lead to a visible file or folder inside `folder`. */
export function listAssets(folder: string): AssetFolder {
  const root = realpathSync(folder)
  const found: AssetFolder = { files: [], skipped: [] }

  /** @param open the real paths of the folders that are being listed */
  function add(name: string, open: readonly string[]): void {
    const problem = linkProblem(root, name, open)
    if (problem !== null) {
      found.skipped.push(`${name} ${problem}`)
      return
    }
    const path = realpathSync(join(root, name))
    const stats = statSync(path)
    if (stats.isFile()) found.files.push({ name, path, bytes: stats.size })
    if (!stats.isDirectory()) return
    for (const entry of readdirSync(path).sort())
      if (!isHidden(entry)) add(join(name, entry), [...open, path])
  }

  add('', [])
  return found
}

function linkProblem(root: string, name: string, open: readonly string[]): string | null {
  if (!existsSync(join(root, name))) return 'leads to no file'
  const target = realpathSync(join(root, name))
  const steps = relative(root, target).split(sep)
  if (steps[0] === '..') return 'leads out of the folder'
  if (steps.some(isHidden)) return 'leads to a hidden file'
  return open.includes(target) ? 'leads to a folder that contains it' : null
}

function isHidden(name: string): boolean {
  return name.startsWith('.')
}
