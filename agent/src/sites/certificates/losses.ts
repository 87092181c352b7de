/** Finds the host names whose HTTPS would fail after an import or a removal. Such a change is a loss: see platform/strict.ts. */
import { X509Certificate } from 'node:crypto'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { namesText } from '../../lib/pure/format.ts'
import { lossFinding } from '../../platform/http/strict-mode.ts'
import type { Finding } from '../../types/rules/guards.ts'
import type { SiteTls } from '../model/sites/certificate.ts'
import { bestCertificateByHost, certificateForHost } from './choice.ts'
import { allSiteNames } from './sites/needs.ts'
import {
  type CertificateStore,
  decodeRecordWrite,
  type IssuedCertificate,
  issuedCertificates,
  type State,
  type Write,
} from './store.ts'

const LISTED_MAX = 20

export class CertificateLoss extends Error {
  readonly findings: readonly Finding[]

  constructor(findings: readonly Finding[]) {
    super('the change would make HTTPS fail')
    this.findings = findings
  }
}

type Sites = ReadonlyMap<string, SiteTls>

/** Wraps `write`, so that it throws `CertificateLoss`. `CertificateStore.change` fails the write if the state has changed since this check. */
export function withLossCheck(store: CertificateStore, sites: Sites, write: Write): Write {
  return operations => {
    const findings = operations.flatMap(operation => {
      const written = decodeRecordWrite('certificates', operation)
      return written ? lossesOf(store.state, sites, written.id, written.record?.issued ?? null) : []
    })
    if (findings.length > 0) throw new CertificateLoss(findings)
    return write(operations)
  }
}

/** @param imported what replaces the certificate `name`; null for a removal */
function lossesOf(
  state: State,
  sites: Sites,
  name: string,
  imported: IssuedCertificate | null,
): Finding[] {
  const now = clusterClock.ms()
  const valid = issuedCertificates(state).filter(({ notAfter }) => notAfter > now)
  const kept = valid.filter(certificate => certificate.name !== name)
  const before = bestCertificateByHost(valid, now)
  const after = bestCertificateByHost<IssuedCertificate>(
    [...kept, ...(imported ? [imported] : [])],
    now,
  )
  const isLost = (host: string): boolean =>
    certificateForHost(before, host) !== undefined && certificateForHost(after, host) === undefined
  const finding = (reason: string, message: string): Finding[] => [
    lossFinding(reason, `certificate/${name}`, message),
  ]

  if (imported === null) {
    const needing = [...sites]
      .filter(([id, site]) => site.tls !== 'off' && allSiteNames(id, site).some(isLost))
      .map(([id]) => id)
    if (needing.length === 0) return []
    const who = `${needing.length === 1 ? 'site' : 'sites'} ${namesText(needing, 0, LISTED_MAX)}`
    return finding(
      'CERTIFICATE_IN_USE',
      `HTTPS of the ${who} fails without the certificate ${name}, until there is another`,
    )
  }

  const lost = [...before.keys()].filter(isLost)
  if (lost.length > 0)
    return finding(
      'CERTIFICATE_NAMES_LOST',
      `the new certificate replaces ${name}, but does not cover ${namesText(lost, 0, LISTED_MAX)}, so HTTPS fails there`,
    )
  const served = imported.names.flatMap(host => certificateForHost(before, host) ?? [])
  if (hasAlternativeNames(imported) || !served.some(hasAlternativeNames)) return []
  return finding(
    'CERTIFICATE_NAMES_LOST',
    `the new certificate has no subject alternative name, so browsers refuse it, unlike the one that ${name} has now`,
  )
}

function hasAlternativeNames({ chain }: IssuedCertificate): boolean {
  return new X509Certificate(chain).subjectAltName !== undefined
}
