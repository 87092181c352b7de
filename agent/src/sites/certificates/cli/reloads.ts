/**
 * Lets the `raft-nginx cert` commands wait until every gateway serves a changed certificate. Two
 * kinds of gateway serve it with a delay. A gateway that reads certificates from files needs a
 * reload of nginx. An edge (a gateway that is not a Raft member) gets a certificate a moment after
 * the members do. The command fails if a gateway is still behind after the wait.
 */

import { waitFor } from '../../../lib/os/wait.ts'
import { countNodes, reasonLines } from '../../../types/gateways/progress-text.ts'
import { behindGatewayLines, notActiveError } from '../../changes/cli/wait.ts'
import { POLICIES } from '../../model/gateways/policies.ts'
import { type Behind, type Verdict, verdictOn } from '../../model/gateways/verdict.ts'
import type { CertificateList } from '../api-types.ts'

const POLL_MS = 300

/**
 * Polls the list of certificates while an automatic reload of nginx is pending, or an edge is about
 * to get a certificate. Returns the last list.
 * @param fetchAgain returns null if no node can respond now
 */
export function awaitLateGateways(
  firstList: CertificateList,
  fetchAgain: () => Promise<CertificateList | null>,
): Promise<CertificateList> {
  return waitFor({
    first: firstList,
    read: fetchAgain,
    waitMs: list => certificateVerdict(list).waitMs,
    pollMs: POLL_MS,
  })
}

/**
 * Throws unless the change is active on every gateway.
 * @throws CommandError that names the gateways which still need a reload, or else the edges that
 * are behind
 */
export function requireActiveOnGateways(list: CertificateList): void {
  const { result, failures } = certificateVerdict(list)
  if (result === 'active') return
  // `failures` are the gateways that are behind. Only edges have the reason `change-pending`.
  const reloads = failures.filter(({ reason }) => reason !== 'change-pending')
  const lines = reloads.length > 0 ? behindGatewayLines(reloads) : reasonLines(failures)
  // `notActiveError` builds the error with exit status 3.
  throw notActiveError('the change is stored, but not active on every gateway', ...lines)
}

/**
 * Decides whether the change is active, and how long to wait for it. The verdict counts only the
 * gateways that need a reload, and the edges that are about to get a certificate.
 */
function certificateVerdict({ gateways, certificates }: CertificateList): Verdict {
  const reloads = gateways.flatMap(({ node, problem, reload }): Behind[] => {
    if (reload === undefined) return []
    // `due` means that the compiler will reload nginx, and `manual` means that an operator must do
    // so. `obstacle` says why a gateway is behind. The command waits only if the obstacle is
    // `pending`.
    const obstacle = reload === 'due' ? 'pending' : 'manual'
    return [
      {
        nodes: [node],
        isEdge: false,
        obstacle,
        reason: reload === 'due' ? 'reload-pending' : 'reload-manual',
        why: `${problem}`,
      },
    ]
  })

  // Edges count as behind only while at least one edge is about to serve a certificate. So offline
  // edges alone do not make the command wait. `lacks` lists the edges without that certificate,
  // grouped by the reason.
  const { lacks = [] } = certificates.find(({ edges }) => edges?.isComing)?.edges ?? {}
  const edges = lacks.map(
    (edgesWithReason): Behind => ({
      ...edgesWithReason,
      isEdge: true,
      obstacle: 'pending',
      reason: 'change-pending',
    }),
  )

  const behind = [...reloads, ...edges]
  // The policy says how long to wait, and which obstacles fail the command.
  return verdictOn({ total: countNodes(behind), behind, hasEdges: false }, POLICIES.certificates)
}
