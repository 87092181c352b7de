/** Gateways that serve certificates from files have a change only after a reload, and edges a moment after the members. */
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import { reasonLines } from '../../../model/gateways/progress-text.ts'
import type { CertificateList } from '../api-types.ts'

const POLL_MS = 300
const RELOAD_MS = 30_000

/** Waits for those that reload by themselves. @param fetchAgain null: no node can answer now */
export async function awaitReloads(
  stored: CertificateList,
  fetchAgain: () => Promise<CertificateList | null>,
): Promise<CertificateList> {
  const deadline = performance.now() + RELOAD_MS
  let list = stored
  while (isComing(list) && performance.now() < deadline) {
    await sleep(POLL_MS)
    list = (await fetchAgain()) ?? list
  }
  return list
}

function isComing({ gateways, certificates }: CertificateList): boolean {
  return (
    gateways.some(({ reload }) => reload === 'due') ||
    certificates.some(({ edges }) => edges?.isComing)
  )
}

/** @throws CommandError that names the gateways which still need a reload, or else the edges that lag */
export function checkReloaded({ gateways, certificates }: CertificateList): void {
  const reloads = gateways.flatMap(({ node, problem, reload }) =>
    reload ? `${node}: ${problem}` : [],
  )
  const { lacks = [] } = certificates.find(({ edges }) => edges?.isComing)?.edges ?? {}
  const lines = reloads.length > 0 ? reloads : reasonLines(lacks)
  if (lines.length === 0) return
  const message = ['the change is stored, but not in force on every gateway', ...lines].join('\n')
  throw new CommandError(EXIT.unsettled, message, null)
}
