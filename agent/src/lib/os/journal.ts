/** Priorities for systemd's journal, which takes them from a prefix such as `<4>`: see sd-daemon(3). */

import { fstatSync } from 'node:fs'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

/** pino's level → syslog's priority */
const PRIORITIES: Readonly<Record<string, number>> = { 10: 7, 20: 7, 30: 6, 40: 4, 50: 3, 60: 2 }
const STDOUT = 1
const STDERR = 2

/** The variable alone does not tell: children of a service inherit it, wherever their output goes. */
function isJournal(descriptor: number): boolean {
  const { JOURNAL_STREAM: stream } = process.env
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(descriptor, { bigint: true })
  return stream === `${dev}:${ino}`
}

/** `hooks` for a pino logger that writes to stdout. */
export function journalHooks(): { streamWrite?: (line: string) => string } {
  const priorityOf = (line: string) => PRIORITIES[/^\{"level":(\d+)/.exec(line)?.[1] ?? 30]
  return isJournal(STDOUT) ? { streamWrite: line => `<${priorityOf(line)}>${line}` } : {}
}

/** A text for stderr, with a priority on each line if stderr is the journal. */
export function withPriority(level: 'warning' | 'error', text: string): string {
  return isJournal(STDERR) ? text.replace(/^(?=.)/gm, level === 'error' ? '<3>' : '<4>') : text
}

/** The message in a line of a log. The agent logs JSON; Node.js and systemd log text. */
export function messageIn(line: string): string {
  return String(parsedOrNull(() => JSON.parse(line).msg) ?? line)
}
