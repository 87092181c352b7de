/**
 * Lists the certificates of sites that cannot be ordered or expire soon, as problems for
 * `raft-nginx status`, the web page and the webhook. Each problem has a `risk`, which says what is
 * wrong, and a `remedy`, which says what to do. This file does no I/O.
 *
 * In a certificate's record, `issued` is the current certificate, and `failure` is the error of the
 * last order. `wanted` is set if the cluster orders and renews the certificate.
 */

import { z } from 'zod'
import { timeText } from '../../lib/os/clock.ts'
import type { FeatureProblem } from '../../types/problems.ts'
import { FURTHER } from '../model/problems.ts'
import type { Certificate } from './store.ts'

/** The field `certificates` of `/status`. */
export const certificatesStatusField = z.object({
  problems: z
    .array(
      z.object({
        name: z.string().describe('`fails/NAME` or `expires/NAME`.'),
        subject: z.string(),
        risk: z.string(),
        remedy: z.string(),
      }),
    )
    .describe(
      'Empty if the request came through a gateway, or its token may not see the whole cluster.',
    ),
})

type CertificateState = Pick<Certificate, 'name' | 'wanted' | 'issued' | 'failure' | 'isLeftOver'>

/** The maximum number of problems listed per kind. The rest become one summary entry. */
const LISTED_MAX = 10
/**
 * A certificate counts as expiring in the last sixth of its lifetime, but not earlier than 30 days
 * before its expiry. The alert `RaftNginxSiteCertificateExpires` uses the same limits.
 */
const EXPIRING_FRACTION = 1 / 6
const EXPIRING_MS_MAX = 30 * 86_400_000
type Description = Pick<FeatureProblem, 'risk' | 'remedy'>

const LIST_COMMAND = '"raft-nginx cert list"'

export function certificateProblems(
  certificates: Iterable<CertificateState>,
  nowMs: number,
): FeatureProblem[] {
  const all = [...certificates]
  const failing = all.filter(({ wanted, failure }) => wanted && failure)
  const expiring = all.filter(certificate => isExpiring(certificate, nowMs))

  return [
    ...problemsOfKind('fails', failing, describeFailure),
    ...problemsOfKind('expires', expiring, certificate => describeExpiry(certificate, nowMs)),
  ]
}

function isExpiring({ issued, isLeftOver }: CertificateState, nowMs: number): boolean {
  // A leftover certificate is one that no site asks for any more, so it is meant to expire.
  if (issued === null || isLeftOver) return false
  const { notBefore, notAfter } = issued
  return notAfter - nowMs < Math.min((notAfter - notBefore) * EXPIRING_FRACTION, EXPIRING_MS_MAX)
}

/** Describes the first `LISTED_MAX` certificates, and counts the others in one more problem. */
function problemsOfKind(
  kind: 'fails' | 'expires',
  certificates: readonly CertificateState[],
  describe: (certificate: CertificateState) => Description,
): FeatureProblem[] {
  const first = certificates.slice(0, LISTED_MAX).map(certificate => ({
    name: `${kind}/${certificate.name}`,
    subject: certificate.name,
    ...describe(certificate),
  }))

  const more = certificates.length - LISTED_MAX
  if (more <= 0) return first
  const risk = `further certificates that ${kind === 'fails' ? 'cannot be ordered' : 'expire soon'}: ${more}`
  const remedy = `${LIST_COMMAND} lists them`
  // `FURTHER` takes the place of a certificate's name in the summary entry.
  return [...first, { name: `${kind}/${FURTHER}`, subject: FURTHER, risk, remedy }]
}

function describeFailure({ name, issued, failure }: CertificateState): Description {
  return {
    risk: `the certificate ${name} cannot be ${issued ? 'renewed' : 'ordered'}: ${failure?.message}`,
    remedy: `Fix what this error names. The cluster then tries again by itself, and ${LIST_COMMAND} says when`,
  }
}

function describeExpiry({ name, wanted, issued }: CertificateState, nowMs: number): Description {
  const notAfter = issued?.notAfter ?? 0
  return {
    risk: `the certificate ${name} ${notAfter <= nowMs ? 'expired' : 'expires'} at ${timeText(notAfter)}`,
    remedy: wanted
      ? `${LIST_COMMAND} says why it is not renewed`
      : 'The cluster does not renew it. Import a newer one with "raft-nginx cert import"',
  }
}
