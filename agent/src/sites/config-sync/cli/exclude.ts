/** Implements `config-sync push /etc/nginx --exclude PATH`. See ../revisions/exclusions.ts. */

import { realpathSync } from 'node:fs'
import { dirname, relative, resolve } from 'node:path'
import { failure, usageError } from '../../../cli/command-error.ts'
import { isThere } from '../../../host/file-steps.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { isWithin } from '../../../platform/settings/installation-paths.ts'
import { EXCLUDED_FOLDER, hostPathOf, isExclusion } from '../companion/release-files.ts'
import { covers, excludedAmong } from '../revisions/exclusions.ts'
import type { Files } from '../revisions/files.ts'
import { type NginxFolder, readNginxFolder } from './nginx-folder.ts'

export interface ExcludeOptions {
  readonly exclude?: readonly string[]
  readonly force?: boolean
}

/** Reads nginx's folder without the excluded files, and with the keys of the stored and the new exclusions. */
export async function readSharedFiles(
  directory: string,
  stored: Files,
  options: ExcludeOptions = {},
): Promise<NginxFolder> {
  const folder = resolve(directory)
  const exclusions = exclusionsOf(folder, stored, options)
  const isOwn = isAmong(exclusions.map(name => hostPathOf(name, folder)))
  const source = await readNginxFolder(directory, stored.keys(), isOwn)
  const isExcluded = excludedAmong(exclusions)
  const files = new Map([...source.files].filter(([name]) => !isExcluded(name)))
  for (const name of exclusions) files.set(name, Buffer.alloc(0))
  return { ...source, files }
}

/** The paths that the keys of a push exclude. */
export function excludedPaths({ files, folder }: NginxFolder): string[] {
  return [...files.keys()].filter(isExclusion).map(name => hostPathOf(name, folder))
}

/** A link and its target are excluded together: either would be of no use alone. */
function exclusionsOf(folder: string, stored: Files, options: ExcludeOptions): string[] {
  const given = (options.exclude ?? []).map(text => checkedPath(text, folder, stored, options))
  const targets = given.map(realPath).filter(path => isWithin(path, folder))
  const links = [...stored.keys()]
    .filter(name => name.startsWith('links/'))
    .map(name => hostPathOf(name, folder))
    .filter(isAmong([...given, ...targets]))
  const added = [...given, ...targets, ...links].map(path => {
    const name = isWithin(path, folder)
      ? `nginx/${relative(folder, path)}`
      : relative(dirname(folder), path)
    return `${EXCLUDED_FOLDER}/${name}`
  })
  const all = [...new Set([...[...stored.keys()].filter(isExclusion), ...added])]
  return all.filter(name => !all.some(other => other !== name && covers(other, name)))
}

function checkedPath(text: string, folder: string, stored: Files, { force }: ExcludeOptions) {
  const path = resolve(folder, text)
  const roots = [folder, hostPathOf('etc/letsencrypt', folder)]
  if (!roots.some(root => isWithin(path, root) && path !== root))
    throw usageError(`--exclude ${text}: name a file or directory in ${roots.join(' or ')}`)
  if (isThere(path)) return path
  if (/[*?[]/.test(text))
    throw usageError(`--exclude ${text}: patterns are not expanded; name a file or a directory`)
  // A mistyped name would let the intended file go to all gateways.
  if (!force && ![...stored.keys()].some(name => isWithin(hostPathOf(name, folder), path)))
    throw failure(
      `--exclude ${text}: there is no ${path}. If only other hosts have it, add --force`,
    )
  return path
}

function isAmong(excluded: readonly string[]): (path: string) => boolean {
  return path => excluded.some(each => isWithin(path, each) || isWithin(realPath(path), each))
}

function realPath(path: string): string {
  return parsedOrNull(() => realpathSync(path)) ?? path
}
