/** Follows a page as a reader does: runs each command in order, and compares the result with what the page shows. */

import type { Test } from 'tap'
import { poll } from '../../../scripts/lib/until.ts'
import { commandsIn, type PageCommand, readPage } from './page-commands.ts'

export interface Ran {
  readonly isSuccess: boolean
  /** stdout and stderr */
  readonly output: string
}

/** Runs a command wherever its comment says. @returns one result for each place */
export type Shell = (command: PageCommand) => Promise<readonly Ran[]>

/** The pages of the guide in their order, each with the place where its commands run. */
export const GUIDE = {
  'try-it.md': 'demo',
  'keys.md': 'demo',
  'your-first-state-machine.md': 'demo',
  'install-on-three-hosts.md': 'hosts',
  'your-own-server-blocks.md': 'hosts with files',
  'your-first-site.md': 'hosts',
  'real-applications.md': 'hosts',
  'deploy-without-downtime.md': 'hosts',
  'limits-and-bans.md': 'hosts',
  'make-and-undo-changes.md': 'hosts',
  'monitor-and-debug.md': 'hosts',
  'backup-and-upgrade.md': 'hosts',
} as const

/** A reader is slower than a test, so commands that only read are repeated until they show what the page does. */
const READS =
  /^curl (?!.* -[dX] ?)|raft-nginx (?:status|top|machine show|site (?:list|show|logs))\b/
const READ_MS = 60_000
/** These print counts, times and numbers of changes, which differ from run to run. */
const REPORTS = /raft-nginx (?:log|diff|undo|top|site logs)\b/
const FAILED = 'it has failed'
const DATE = /\d{4}-\d\d-\d\d/g

export function guidePages(place: (typeof GUIDE)[keyof typeof GUIDE]): readonly string[] {
  return Object.entries(GUIDE).flatMap(([name, where]) =>
    where === place ? [`agent/docs/guide/${name}`] : [],
  )
}

export function followPage(t: Test, page: string, shell: Shell): Promise<void> {
  return followCommands(t, commandsIn(readPage(page)), shell)
}

/** Stops at a command that fails unexpectedly, because the later ones build on it. */
export async function followCommands(
  t: Test,
  commands: readonly PageCommand[],
  shell: Shell,
): Promise<void> {
  for (const command of commands) {
    let results: readonly Ran[] = []
    const isAsShown = async (): Promise<boolean> => {
      results = await shell(command)
      return results.every(ran => differenceOf(command, ran) === null)
    }
    await (READS.test(command.text) ? poll(isAsShown, READ_MS) : isAsShown())
    for (const ran of results) {
      t.equal(differenceOf(command, ran), null, command.text, { output: ran.output })
    }
    if (results.some(ran => differenceOf(command, ran) === FAILED)) return
  }
}

/**
 * The output must have the shown lines in their order, and may have others. `…` stands for any text within a line. The
 * command must fail if the page shows an error, and succeed otherwise.
 * @returns null if the result is as shown
 */
export function differenceOf({ text, shown }: PageCommand, ran: Ran): string | null {
  const isError = shown.some(line => line.startsWith('raft-nginx: '))
  if (ran.isSuccess === isError) return isError ? 'it has not failed' : FAILED
  const normalized = (line: string): string =>
    line
      .replace(REPORTS.test(text) ? /\d[\d.]*/g : DATE, '0')
      .replace(/\s+/g, ' ')
      .trim()
  const lines = ran.output.split('\n').map(normalized)
  for (const expected of shown) {
    const parts = normalized(expected).split('…').map(escaped)
    const at = lines.findIndex(line => new RegExp(`^${parts.join('.*')}$`).test(line))
    if (at === -1) return `it has not printed: ${expected}`
    lines.splice(0, at + 1)
  }
  return null
}

function escaped(text: string): string {
  return text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
}
