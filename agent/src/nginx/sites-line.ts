/** nginx must read the sites after the operator's own servers: the first server of a port is its default. */
import { COMPILED_LINK } from '../model/rules/compiled.ts'

export const SITES_INCLUDE = `${COMPILED_LINK}/sites*.conf`
/** The compiler writes it into the last folder that `http {}` includes, unless the configuration has the line. */
export const SITES_LINE_FILE = 'zzz-raft-nginx-sites.conf'
export const SITES_LINE_TEXT = `# Written by raft-nginx: its sites come after your own servers.\ninclude ${SITES_INCLUDE};\n`
