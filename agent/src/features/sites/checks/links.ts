/**
 * Reports the symbolic links that a site does not follow, because nginx gives visitors no hint of
 * the cause.
 */
import { lstat, opendir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { fieldIn, type Remark, type SlowSiteCheck, within } from './site-check.ts'

/** Timeout for file access, because the directory may be on a network share that hangs. */
const LOOK_MS = 3_000
const ENTRIES_MAX = 1_000

/**
 * Checks the links at the top level of the site's directories, as far as the leader's host can see
 * them.
 */
export const LINK_CHECK: SlowSiteCheck = {
  reason: 'LINK_NOT_FOLLOWED',
  severity: 'inform',
  check({ after }) {
    if (after === null) return []
    const fields = new Map<string, string>()
    for (const { directory, followLinks, owner } of after.locations)
      if (directory && !followLinks) fields.set(directory, fieldIn(after, owner, 'directory'))
    if (fields.size === 0) return []
    const remarks = [...fields].map(([directory, field]) => checkLinks(directory, field))
    return Promise.all(remarks).then(all => all.flat())
  },
}

async function checkLinks(directory: string, field: string): Promise<Remark[]> {
  const search = foreignLinkIn(directory).catch(() => null)
  const link = await within(LOOK_MS, search)
  if (!link) return []
  const message = `the link ${link} and its target have different owners, so nothing behind it is served`
  return [{ field, message, remedy: 'give both one owner, or add --follow-links' }]
}

async function foreignLinkIn(directory: string): Promise<string | null> {
  let count = 0
  for await (const entry of await opendir(directory)) {
    if (++count > ENTRIES_MAX) break
    if (!entry.isSymbolicLink() || entry.name.startsWith('.')) continue
    const link = join(directory, entry.name)
    const [own, target] = await Promise.all([lstat(link), stat(link).catch(() => null)])
    if (target !== null && target.uid !== own.uid) return link
  }
  return null
}
