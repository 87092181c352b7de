import type { BackendGroup } from '../../../../agent/src/types/njs-types.ts'
import { row } from '../../rules/memory.ts'
import { poolRow } from '../pool.ts'
import followsPool from './follows-pool.inner.ts'
import homePool from './home-pool.inner.ts'
import otherServer from './pool-server.ts'
import withPresentRules from './present-rules.inner.ts'
import hasWholeBody from './whole-body.inner.ts'

type Request = NginxHTTPRequest & { raftSuccessor?: { attempts: string; server: string } }

/**
 * For a plain site, after a failed attempt: the backend for the next one, if the failed backend has left the pool since the
 * request began, and has received nothing. Otherwise empty, and the site's `upstream` block chooses.
 */
export default function (r: Request): string {
  const attempts = r.variables.upstream_addr || ''
  // nginx asks several times.
  if (r.raftSuccessor?.attempts !== attempts)
    r.raftSuccessor = { attempts, server: successorOf(r, attempts.split(/, | : /)) }
  const server = r.raftSuccessor.server
  // Only `proxy_pass` has `$rn_px`. There, a colon ends the path of a socket.
  return server.startsWith('unix:/') && r.variables.rn_px ? `${server}:` : server
}

function successorOf(r: NginxHTTPRequest, tried: readonly string[]): string {
  if (!/(?:^| )0$/.test(r.variables.upstream_bytes_sent || '') || !hasWholeBody(r)) return ''
  const failed = tried[tried.length - 1] as string
  const home = homePool(r)
  const choose = (): string => {
    const pool = followsPool(r, home) ? poolRow(row, home) : null
    if (pool === null) return ''
    const groups = [pool as BackendGroup].concat(pool.backups || [])
    const hasLeft = groups.every(group => group.servers.indexOf(failed) < 0)
    return hasLeft ? otherServer(r, home, pool, tried) : ''
  }
  return withPresentRules(r, choose) || ''
}
