/**
 * Chooses which stored certificate visitors get for a host name: one for the exact name, or else a
 * wildcard (`*.shop.example` for `www.shop.example`). `bestCertificateByHost` builds the table, and
 * `certificateForHost` looks a name up in it. njs/src/certificates/rows.ts does the same lookup in
 * nginx.
 */
import type { IssuedCertificate } from './store.ts'

type Candidate = Pick<IssuedCertificate, 'names' | 'notAfter' | 'storedAt'>

/**
 * Maps each name to its newest certificate, preferring valid ones. A name with only an expired
 * certificate is left out if a valid wildcard covers it.
 */
export function bestCertificateByHost<Entry extends Candidate>(
  certificates: readonly Entry[],
  now: number,
): Map<string, Entry> {
  const isValid = (certificate: Candidate | undefined) => (certificate?.notAfter ?? 0) > now

  const bestLast = [...certificates].sort(
    (a, b) => Number(isValid(a)) - Number(isValid(b)) || a.storedAt - b.storedAt,
  )
  const chosen = new Map(
    bestLast.flatMap(certificate => certificate.names.map(host => [host, certificate] as const)),
  )

  for (const [host, certificate] of chosen) {
    if (!isValid(certificate) && isValid(chosen.get(wildcardFor(host)))) chosen.delete(host)
  }
  return chosen
}

export function certificateForHost<Entry>(
  chosen: ReadonlyMap<string, Entry>,
  host: string,
): Entry | undefined {
  return chosen.get(host) ?? chosen.get(wildcardFor(host))
}

function wildcardFor(host: string): string {
  return host.replace(/^[^.]*/, '*')
}
