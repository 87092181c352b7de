/** Helpers for the traffic queries that are sent to other gateways. */
import { TOO_OLD_FOR } from '../../legacy/model/upgrade-messages.ts'
import type { Silence } from '../../platform/gather/topic.ts'

/** Encodes the fields as the query string of a URL. */
export function parametersOf({
  scopes,
  ...rest
}: {
  readonly scopes: readonly string[] | null
}): string {
  const given = Object.entries({ ...rest, scopes: scopes?.join(' ') })
  return given
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`))
    .join('&')
}

export function silenceText({ reason, status, detail }: Silence): string {
  if (reason === 'edge-offline') return 'off, cut off from the core, or too slow'
  if (reason === 'agent-too-old') return TOO_OLD_FOR.traffic
  if (reason !== 'agent-error') return `its agent does not answer: ${detail}`
  return status === null ? detail : `it answers ${status}: ${detail}`
}
