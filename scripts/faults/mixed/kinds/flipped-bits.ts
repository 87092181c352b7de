/**
 * Flips bits in the file of a state machine's database as a disk does, without a new modification time.
 *
 * A stopped node gets a wrong balance, and must never use it. A running node gets damage on a page that nothing reads
 * meanwhile: SQLite's own reads are not verified, so such a node only promises to find the damage in the background.
 */

import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import { join } from 'node:path'
import { DATA_FILE } from '../../../../agent/src/machines/shared/database-formats.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { machineDirectories, machineProcesses } from '../../../lib/machine-processes.ts'
import { signalIfAlive } from '../../../lib/processes.ts'
import { ARCHIVED, DORMANT_BALANCE } from '../deployed/machines/books.ts'
import type { StartFault } from '../fault-targets.ts'

const BALANCE = Buffer.from(DORMANT_BALANCE.toString(16), 'hex')
/** How often a stopped node also gets a flipped bit at a random place. */
const ANYWHERE = 0.5

export const flipBits: StartFault = async targets => {
  const { agents, chance } = targets
  const stopped = await targets.victim(0.3)
  if (stopped === null) return null
  const release = targets.take(stopped)
  await agents.kill(stopped)
  targets.flippedBits += flip(stopped, content => [
    ...endsOf(BALANCE, content),
    ...(chance.happens(ANYWHERE) ? [chance.within(0, content.length - 1)] : []),
  ])
  await agents.start(stopped)

  const running = await targets.victim()
  release()
  if (running !== null) {
    const pids = machineProcesses(running)
    for (const pid of pids) signalIfAlive(pid, 'SIGSTOP')
    targets.flippedBits += flip(running, content => endsOf(Buffer.from(ARCHIVED), content))
    for (const pid of pids) signalIfAlive(pid, 'SIGCONT')
  }
  const what = `flipped bits on ${stopped.id}, which restarts${running ? `, and on ${running.id}` : ''}`
  return { what, heal: () => Promise.resolve() }
}

/** @returns the number of bits */
function flip(node: NodePlace, offsetsIn: (content: Buffer) => number[]): number {
  const path = fileOf(node)
  if (path === undefined) return 0
  const { mtimeNs } = fs.statSync(path, { bigint: true })
  const content = fs.readFileSync(path)
  const offsets = offsetsIn(content)
  const descriptor = fs.openSync(path, 'r+')
  for (const at of offsets) fs.writeSync(descriptor, Buffer.of(content.readUInt8(at) ^ 1), 0, 1, at)
  fs.closeSync(descriptor)
  // Node.js cannot set nanoseconds.
  execFileSync('touch', ['-m', '-d', `@${mtimeNs}`.replace(/\d{9}$/, '.$&'), path])
  return offsets.length
}

/** A node that has just joined has none. */
function fileOf(node: NodePlace): string | undefined {
  return machineDirectories(node)
    .map(directory => join(directory, DATA_FILE))
    .find(path => fs.statSync(path, { throwIfNoEntry: false })?.size)
}

/** The offset of the last byte of each occurrence. Free pages may have old ones. */
function endsOf(wanted: Buffer, content: Buffer): number[] {
  const ends: number[] = []
  for (let at = content.indexOf(wanted); at >= 0; at = content.indexOf(wanted, at + 1))
    ends.push(at + wanted.length - 1)
  return ends
}
