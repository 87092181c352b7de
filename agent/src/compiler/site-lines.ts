/**
 * Directives that other kinds of rule put into the servers of sites. The compiler adds them to each generation anew, in place of
 * earlier ones, so a change of them is no change of the site and no reason for a reload.
 */
import { SITE_VARIABLE } from '../model/sites/own-rules.ts'

/** Ends the line `set $raft_pool NAME;` of a location that may skip pool-choice.conf. */
export const DIRECT_MARK = '# direct'

const SITE_LINE = new RegExp(`^( *set \\$${SITE_VARIABLE} (\\S+);).*`, 'gm')
const POOL_LINE = new RegExp(`^( *set \\$raft_pool (\\S+);).* ${DIRECT_MARK}$`, 'gm')

/** For the marked locations of a pool. The key for a site's server is the site's name. */
export function poolLinesKey(pool: string): string {
  return `pool ${pool}`
}

export function withSiteLines(servers: string, lines: ReadonlyMap<string, string>): string {
  const added = (line: string, key: string): string => `${line} ${lines.get(key) ?? ''}`.trimEnd()
  return servers
    .replace(SITE_LINE, (_, line, site) => added(line, site))
    .replace(POOL_LINE, (_, line, pool) => `${added(line, poolLinesKey(pool))} ${DIRECT_MARK}`)
}
