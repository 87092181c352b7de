/** Gateways that serve certificates from files have a change only after a reload. */
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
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
  while (list.gateways.some(({ reload }) => reload === 'due') && performance.now() < deadline) {
    await sleep(POLL_MS)
    list = (await fetchAgain()) ?? list
  }
  return list
}

/** @throws CommandError that names the gateways which still need a reload */
export function checkReloaded({ gateways }: CertificateList): void {
  const lines = gateways.flatMap(({ node, problem, reload }) =>
    reload ? `${node}: ${problem}` : [],
  )
  if (lines.length === 0) return
  const message = ['the change is stored, but not in force on every gateway', ...lines].join('\n')
  throw new CommandError(EXIT.unsettled, message, null)
}
