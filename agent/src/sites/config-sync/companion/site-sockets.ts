/**
 * Lets one reload bring both a pushed `listen` on a single address and the sites that fit it. nginx gives a connection only to
 * the servers whose address matches best, so sites repeat each such address of the operator's. With outdated sites, a removed
 * `listen` would leave its address to them alone, and a new one would take its address from them.
 */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pollUntil } from '../../../lib/os/wait.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { filesOfDump } from '../../../nginx/config/dump.ts'
import { COMPILED_LINK } from '../../../nginx/config/includes.ts'
import { type BoundAddress, isWildcard } from '../../../nginx/host-listeners.ts'
import { type LinkPaths, type MirroredTest, testMirrored } from '../../../nginx/mirrored-test.ts'
import {
  STREAM_BLOCK_FILE,
  STREAM_SITES_FILE,
  STREAM_SITES_LINE,
  streamPlaceOf,
} from '../../../nginx/sites-line.ts'
import type { Description } from '../../compiler/process/generations.ts'
import { compiledLinkOf } from './host-differences.ts'

/** The compiler looks at the files every 2 s. It may be stopped, or have a reason to leave a socket out. */
const WAIT_MS = 8_000
const POLL_MS = 100

export interface SitePorts {
  readonly http: number
  readonly https: number
  /** null: all */
  readonly address: string | null
}

/**
 * Waits until the compiler has written the sites for the installed files.
 * @param link to the compiler's newest generation
 * @param listens the operator's TCP sockets in `http {}`
 */
export async function untilSitesFit(
  link: string,
  { http, https, address }: SitePorts,
  listens: readonly BoundAddress[],
): Promise<void> {
  // With one address, sites do not follow the operator's.
  if (address !== null) return
  const fits = (): boolean => {
    const sockets = socketsOfSites(link).filter(({ isUdp }) => !isUdp)
    return [http, https]
      .filter(port => sockets.some(socket => socket.port === port))
      .every(port => singleAddresses(sockets, port) === singleAddresses(listens, port))
  }
  await untilCompiled(fits)
}

/** Waits for a limited time until the compiler's newest generation fits the installed files. */
export async function untilCompiled(fits: () => boolean): Promise<void> {
  await pollUntil(fits, { timeoutMs: WAIT_MS, pollMs: POLL_MS })
}

function socketsOfSites(link: string): readonly BoundAddress[] {
  const read = (): Description => JSON.parse(readFileSync(join(link, 'generation.json'), 'utf8'))
  return parsedOrNull(read)?.sites?.sockets ?? []
}

function singleAddresses(sockets: readonly BoundAddress[], port: number): string {
  const single = sockets.filter(socket => socket.port === port && !isWildcard(socket.address))
  return [...new Set(single.map(({ address }) => address))].sort().join()
}

// Lets a push add or remove the operator's `stream` block on a gateway with TCP or UDP sites. nginx allows only one such
// block. The compiler writes one for the sites unless the operator has one, but it sees the pushed files only once they are
// installed.

const DUPLICATE = '"stream" directive is duplicate'

/** Like `testMirrored`, but the compiler's block gives way to a pushed block that includes the sites. */
export async function testWithOneStreamBlock(
  paths: LinkPaths,
  test: MirroredTest,
): ReturnType<typeof testMirrored> {
  const first = await testMirrored(paths, test)
  if (first.ok || !first.stderr.includes(DUPLICATE) || !isCompiled(paths, STREAM_BLOCK_FILE))
    return first
  const replaced = new Map(test.replaced).set(`${COMPILED_LINK}/${STREAM_BLOCK_FILE}`, '')
  const second = await testMirrored(paths, { ...test, replaced })
  if (!second.ok) return second
  const { ownBlock, isIncluded } = streamPlaceOf(filesOfDump(second.stdout))
  if (ownBlock === undefined) return first
  if (isIncluded) return second
  const stderr = `the stream block in ${ownBlock.file} would end all TCP and UDP sites. Add this line at its end: ${STREAM_SITES_LINE}`
  return { ...second, ok: false, stderr }
}

/** @param dump output of `nginx -T` */
export function hasOwnStreamBlock(dump: string): boolean {
  return dump.includes('stream') && streamPlaceOf(filesOfDump(dump)).ownBlock !== undefined
}

/** Whether exactly one block has the sites. With none, a reload would close their ports. */
export function streamBlockFits(paths: LinkPaths, hasOwnBlock: boolean): boolean {
  return (
    !isCompiled(paths, STREAM_SITES_FILE) || isCompiled(paths, STREAM_BLOCK_FILE) !== hasOwnBlock
  )
}

function isCompiled(paths: LinkPaths, file: string): boolean {
  return existsSync(join(compiledLinkOf(paths), file))
}
