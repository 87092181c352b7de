/**
 * Before 1.25.1, nginx does not start with the directive `http2`. So sites include it from one file outside the generations,
 * which the compiler or nginx's unit removes when the host has gone back to such a version.
 */
import { join } from 'node:path'

export const HTTP2_TEXT = `# HTTP/2 for the sites of raft-nginx. Delete this file if your nginx is older than 1.25.1.
http2 on;
`

/** Succeeds in a shell if nginx lacks the directive. */
export const LACKS_HTTP2_COMMAND = "nginx -v 2>&1 | grep -Eq '/1[.]((1?[0-9]|2[0-4])[.]|25[.]0)'"

/** @param directory the compiler's */
export function http2FileIn(directory: string): string {
  return join(directory, 'http2.conf')
}
