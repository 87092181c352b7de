/** Phrases of the report that a restore or `backups verify` prints. */
import { countOf, firstLines } from '../../../../cli/changes.ts'
import type { Contents } from '../../../../shared/model/backup-contents.ts'

export function countsText({ keys, sites, certificates }: Contents['counts']): string {
  return `${countOf(keys, 'key')}, ${countOf(sites, 'site')} and ${countOf(certificates, 'certificate')}`
}

/** Returns one line that lists the items, or no line if there are none. */
export function listLine(title: string, items: readonly string[]): string[] {
  return items.length === 0 ? [] : [`${title}: ${firstLines([...new Set(items)]).join(', ')}`]
}
