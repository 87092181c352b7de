/** Phrases of the report that a restore or `backups verify` prints. */
import { countOf, firstLines } from '../../lib/pure/format.ts'
import type { Contents } from '../../types/backup-contents.ts'

export function contentsText({
  counts: { keys, sites, certificates },
  machines,
}: Contents): string {
  const counted = `${countOf(keys, 'key')}, ${countOf(sites, 'site')} and ${countOf(certificates, 'certificate')}`
  if (machines.length === 0) return counted
  const names = machines.map(({ name, version }) => `${name} (version ${version})`)
  return `${counted}, and the state machine${names.length > 1 ? 's' : ''} ${names.join(', ')}`
}

/** Returns one line that lists the items, or no line if there are none. */
export function listLine(title: string, items: readonly string[]): string[] {
  return items.length === 0 ? [] : [`${title}: ${firstLines([...new Set(items)]).join(', ')}`]
}
