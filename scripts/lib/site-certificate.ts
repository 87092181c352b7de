import {
  type CertificateAndKey,
  createCaCertificate,
  issueNodeCertificate,
} from '../../agent/src/cluster/join/signing.ts'
import { asNodeId } from '../../agent/src/raft/types.ts'

/** A certificate for 30 days from a CA of its own, for tests and benchmarks. */
export async function siteCertificate(
  hosts: readonly string[],
  from: Date = new Date(),
): Promise<CertificateAndKey & { readonly ca: string }> {
  const request = { cluster: 'sites', from, days: 30 }
  const authority = await createCaCertificate(request)
  const pair = await issueNodeCertificate(authority, { ...request, node: asNodeId('site'), hosts })
  return { ...pair, ca: authority.certificate }
}
