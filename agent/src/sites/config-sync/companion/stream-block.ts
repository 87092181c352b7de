/**
 * Lets a push add or remove the operator's `stream` block on a gateway with TCP or UDP sites. nginx allows only one such
 * block. The compiler writes one for the sites unless the operator has one, but it sees the pushed files only once they are
 * installed.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { filesOfDump } from '../../../nginx/config/dump.ts'
import { COMPILED_LINK } from '../../../nginx/config/includes.ts'
import { type LinkPaths, type MirroredTest, testMirrored } from '../../../nginx/mirrored-test.ts'
import {
  STREAM_BLOCK_FILE,
  STREAM_SITES_FILE,
  STREAM_SITES_LINE,
  streamPlaceOf,
} from '../../../nginx/stream-line.ts'
import { compiledLinkOf } from './running-needs.ts'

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
