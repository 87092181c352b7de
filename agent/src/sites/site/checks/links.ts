/**
 * A site check that reports a symbolic link in a site's directory which nginx will not follow.
 * Without the option `followLinks`, a link and its target must have the same owner. Otherwise
 * visitors get an error with no hint of the cause.
 */
import { lstat, opendir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import {
  fullFieldName,
  isRetargeted,
  type Remark,
  resultOrTimeout,
  type SlowSiteCheck,
} from './site-check.ts'

/** Timeout for file access, because the directory may be on a network share that hangs. */
const FILE_TIMEOUT_MS = 3_000
const ENTRIES_MAX = 1_000

/**
 * Checks the links at the top level of the site's directories. The check sees only the directories
 * on the leader's host.
 */
export const LINK_CHECK: SlowSiteCheck = {
  reason: 'LINK_NOT_FOLLOWED',
  severity: 'inform',
  isLoss: isRetargeted,
  check({ after }) {
    if (after === null) return []
    const fields = new Map<string, string>()
    // `after` is the changed site. `fields` maps each directory to the field that sets it, such as
    // `paths.0.directory`. `owner` is the entry of `paths` with that field, and not a file's owner.
    for (const { directory, followLinks, owner } of after.locations)
      if (directory && !followLinks) fields.set(directory, fullFieldName(after, owner, 'directory'))
    if (fields.size === 0) return []
    const remarks = [...fields].map(([directory, field]) => checkLinks(directory, field))
    return Promise.all(remarks).then(all => all.flat())
  },
}

async function checkLinks(directory: string, field: string): Promise<Remark[]> {
  const search = foreignLinkIn(directory).catch(() => null)
  const link = await resultOrTimeout(FILE_TIMEOUT_MS, search)
  if (!link) return []
  const message = `the link ${link} and its target have different owners, so nothing behind it is served`
  return [{ field, message, remedy: 'give both one owner, or add --follow-links' }]
}

/** Returns the first link in the directory whose target has another owner, or null. */
async function foreignLinkIn(directory: string): Promise<string | null> {
  let count = 0
  for await (const entry of await opendir(directory)) {
    if (++count > ENTRIES_MAX) break
    if (!entry.isSymbolicLink() || entry.name.startsWith('.')) continue
    const link = join(directory, entry.name)
    const [linkStats, targetStats] = await Promise.all([lstat(link), stat(link).catch(() => null)])
    if (targetStats !== null && targetStats.uid !== linkStats.uid) return link
  }
  return null
}
