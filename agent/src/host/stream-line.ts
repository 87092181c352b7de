/**
 * Adds and removes the line by which nginx reads the sites for TCP and UDP. Only an nginx.conf without a folder such as Debian's
 * `modules-enabled` needs that. Texts have one character for each byte of the file.
 */
import { realpathSync } from 'node:fs'
import { named, parseDirectives } from '../nginx/config/syntax.ts'
import { STREAM_BLOCK_LINE, streamPlaceOf } from '../nginx/sites-line.ts'
import { isWithin } from '../platform/settings/installation-paths.ts'
import { bytesAsText, editStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { mainFileOf, testNginx } from './nginx.ts'
import type { Step } from './steps.ts'

const LINE = `${STREAM_BLOCK_LINE} # raft-nginx`

/** The line reads no file until the cluster has such a site. A `stream` block of the operator's stays as it is. */
export async function streamLineSteps(host: Host): Promise<Step[]> {
  const main = mainFileOf(host)
  // nginx may reject files of ours that are about to be replaced.
  const read = await testNginx(host).catch(() => [])
  const files = new Map([main, ...read].map(file => [file, bytesAsText(file)]))
  const { ownBlock, isIncluded, folder } = streamPlaceOf(files)
  const file = realpathSync(main)
  if (ownBlock || isIncluded || folder !== undefined || !isWithin(file, host.root)) return []
  return [editStep(`add the include line for TCP and UDP sites to ${file}`, file, withStreamLine)]
}

/** Inserts the line before the block `events`. Without that block, the text stays as it is. */
export function withStreamLine(text: string): string {
  const [events] = named(parseDirectives(text), 'events')
  if (events === undefined || text.includes(LINE)) return text
  const at = events.start
  return `${text.slice(0, at)}${LINE}${text.includes('\r\n') ? '\r\n' : '\n'}${text.slice(at)}`
}

export function withoutStreamLine(text: string): string {
  return text.replace(`${LINE}\r\n`, '').replace(`${LINE}\n`, '')
}
