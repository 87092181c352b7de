/** nginx must read the sites after the operator's own servers: the first server of a port is its default. */
import { COMPILED_LINK } from './config/includes.ts'
import { STREAM_LINE_TEXT } from './stream-line.ts'

export const SITES_INCLUDE = `${COMPILED_LINK}/sites*.conf`
/** The compiler writes it into the last folder that `http {}` includes, unless the configuration has the line. */
export const SITES_LINE_FILE = 'zzz-raft-nginx-sites.conf'
/** For the quotes, see `quotedInclude` in compiler/output/directives.ts. */
export const SITES_LINE = `include "${SITES_INCLUDE}";`
const HEADING = '# Written by raft-nginx: its sites come after your own servers.'
export const SITES_LINE_TEXT = `${HEADING}\n${SITES_LINE}\n`
/** The same without quotes, as an installed host may still have it. */
export const UNQUOTED_SITES_LINE_TEXT = `${HEADING}\ninclude ${SITES_INCLUDE};\n`

/** Whether this is the text of that file, as any version writes it, or of the one for TCP and UDP sites. */
export function isSitesLineText(text: string): boolean {
  return [SITES_LINE_TEXT, UNQUOTED_SITES_LINE_TEXT, STREAM_LINE_TEXT].some(
    ours => ours.trim() === text.trim(),
  )
}
