import type { Config } from '../config/config.ts'
import { CertificateFiller } from '../gateway/certificate-filler.ts'
import { Certificates } from '../ops/certificates/certificates.ts'
import type { AgentContext, AgentNode } from './agent-node.ts'

/** Null if the state machine has no keys. */
export function startCertificates(
  { certificates: settings, edge }: Config,
  { clock, logger, peers: { sendToAgent: sendToPeer } }: AgentContext,
  { http: { node, changeFeed } }: AgentNode,
): Certificates | null {
  if (changeFeed === undefined) return null
  const filler = edge.socket === null ? null : new CertificateFiller(edge.socket)
  const fill = filler?.fill.bind(filler) ?? null
  const certificates = new Certificates(
    { settings, node, sendToPeer, fill, clock, logger },
    changeFeed,
  )
  certificates.start()
  return certificates
}
