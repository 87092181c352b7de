/**
 * Chooses the certificate for a host name. njs/src/certificates/rows.ts looks names up in the same
 * way as `choiceFor`.
 */
import type { Issued } from './store.ts'

type Candidate = Pick<Issued, 'names' | 'notAfter' | 'storedAt'>

/**
 * Maps each name to its newest certificate, preferring valid ones. A name with only an expired
 * certificate is left out if a valid wildcard covers it.
 */
export function chooseByHost<Each extends Candidate>(
  all: readonly Each[],
  now: number,
): Map<string, Each> {
  const isValid = (each: Candidate | undefined) => (each?.notAfter ?? 0) > now
  const bestLast = [...all].sort(
    (a, b) => Number(isValid(a)) - Number(isValid(b)) || a.storedAt - b.storedAt,
  )
  const chosen = new Map(bestLast.flatMap(each => each.names.map(host => [host, each] as const)))
  for (const [host, each] of chosen) {
    if (!isValid(each) && isValid(chosen.get(wildcardFor(host)))) chosen.delete(host)
  }
  return chosen
}

export function choiceFor<Each>(chosen: ReadonlyMap<string, Each>, host: string): Each | undefined {
  return chosen.get(host) ?? chosen.get(wildcardFor(host))
}

function wildcardFor(host: string): string {
  return host.replace(/^[^.]*/, '*')
}
