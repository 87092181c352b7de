/**
 * Compiling our scripts takes nginx most of the time of a small test. They are no part of a generation, and nginx has accepted
 * them with the operator's configuration. So the test of a generation imports an empty script in their place.
 */

import { dirname, relative } from 'node:path'
import { filesOfDump } from '../../../nginx/config/dump.ts'

const EMPTY_SCRIPT = 'raft-nginx-empty.js'
const OUR_SNIPPET = /^snippets\/raft-nginx\/[\w-]+\.conf$/
const IMPORT = /\b(js_import raft_\w+ from) [^;]+;/g

/** For `MirroredTest.replaced`. @param dump output of `nginx -T` */
export function withoutScripts(mainFile: string, dump: string): Map<string, string> {
  const files = new Map([[EMPTY_SCRIPT, 'export default {}\n']])
  for (const [path, text] of filesOfDump(dump)) {
    const name = relative(dirname(mainFile), path)
    const changed = OUR_SNIPPET.test(name) ? text.replace(IMPORT, `$1 ${EMPTY_SCRIPT};`) : text
    if (changed !== text) files.set(name, changed)
  }
  return files
}
