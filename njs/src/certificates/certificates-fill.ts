/** Receives the rows of `certificates.ts` from the agent. Nothing can be read back. */

import type { CertificatesRequest } from '../../../agent/src/types/njs-types.ts'

const ROWS_MAX = 1_000_000

function apply(r: NginxHTTPRequest): void {
  const zone = ngx.shared.raft_certificates as NgxSharedDict<string>
  const batch = JSON.parse(r.requestText as string) as CertificatesRequest
  let status: number
  try {
    status = applyTo(zone, batch) ? 200 : 409
  } catch {
    status = 507
  }
  try {
    r.return(status, '\n')
  } catch {
    // The agent has closed its connection, as it does when it stops.
  }
}

function applyTo(zone: NgxSharedDict<string>, batch: CertificatesRequest): boolean {
  if (batch.begins) zone.set('#stamp', batch.stamp)
  if (zone.get('#stamp') !== batch.stamp) return false
  batch.set?.forEach(row => {
    zone.set(row[0], row[1])
  })
  if (batch.keep) deleteOthers(zone, batch.keep)
  if (batch.isCurrent) zone.set('#current', String(Date.now()))
  return true
}

function deleteOthers(zone: NgxSharedDict<string>, keys: readonly string[]): void {
  const kept: Record<string, boolean> = { '#stamp': true, '#current': true }
  keys.forEach(key => {
    kept[key] = true
  })
  zone.keys(ROWS_MAX).forEach(key => {
    if (!kept[key]) zone.delete(key)
  })
}

export default { apply }
