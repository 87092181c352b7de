import type { CanaryRow, PoolRow } from '../../../../agent/src/types/njs-types.ts'
import { countHit } from '../../rules/memory.ts'
import type { Rows } from '../../rules/rows.ts'
import { poolRow } from '../pool.ts'
import keyOf from './hash-key.inner.ts'
import splitNumber from './split-number.inner.ts'

const NUMBERS = 10000

/**
 * The canary's pool; null if the pool `home` serves this request. Each visitor has a number below 10,000, and the canary
 * takes the numbers below its share. So raising the share only adds visitors, and lowering it only removes some.
 */
export default function (
  r: NginxHTTPRequest,
  rows: Rows,
  home: string,
  canary: CanaryRow,
): PoolRow | null {
  if (!isForCanary(r, canary)) return null
  const pool = poolRow(rows, canary.to)
  if (pool === null || pool.total === 0 || pool.failing) return null
  // The traffic log of a site shows which side was chosen.
  if (canary.dryRun || !r.variables.raft_hits) countHit('canary', home)
  return canary.dryRun ? null : pool
}

function isForCanary(r: NginxHTTPRequest, canary: CanaryRow): boolean {
  const isAsked =
    canary.matches.length > 0 &&
    canary.matches.some(match => {
      const value = r.variables[match[0]]
      return match[1] === '' ? Boolean(value) : value === match[1]
    })
  return isAsked || (canary.share > 0 && numberOf(r, canary) < canary.share)
}

function numberOf(r: NginxHTTPRequest, canary: CanaryRow): number {
  const kept = canary.cookie && r.variables[`cookie_${canary.cookie}`]
  if (kept && +kept >= 0 && +kept < NUMBERS) return +kept
  const number = drawnNumber(r, canary)
  if (canary.cookie && !canary.dryRun) {
    const cookie = `${canary.cookie}=${number}; Path=/; Max-Age=2592000; HttpOnly; SameSite=Lax`
    const others = (r.headersOut['Set-Cookie'] || []).filter(other => other !== cookie)
    r.headersOut['Set-Cookie'] = others.concat(cookie)
  }
  return number
}

/** agent/src/sites/site/render/canary.ts lets `split_clients` draw the same. */
function drawnNumber(r: NginxHTTPRequest, canary: CanaryRow): number {
  const by = canary.by
  const key = by && canary.splits && keyOf(r, by)
  if (key) return splitNumber(Buffer.concat([key, Buffer.from(canary.to)]), NUMBERS)
  const value = by && r.variables[by]
  const visitor = by === 'request_uri' ? value?.split('?')[0] : value
  if (visitor) return hashOf(visitor + canary.to) % NUMBERS
  // Not Math.random(): a request may come here twice, for example after `try_files`.
  return splitNumber(Buffer.from(r.variables.request_id as string), NUMBERS)
}

/** FNV-1a with a final mix, so that similar texts are spread evenly. */
function hashOf(text: string): number {
  let hash = 0x811c9dc5
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193)
  return Math.imul(hash ^ (hash >>> 16), 0x85ebca6b) >>> 8
}
