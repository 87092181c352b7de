/** The rows with a download, and with TLS handshakes. */

import type { NodePlace } from '../../lib/layout.ts'
import { send } from '../client.ts'
import { compile, type Fleet, sideOf } from './fleet.ts'
import { pagePort } from './pages.ts'
import type { Plain } from './plain.ts'
import { poolOf } from './rule-sets.ts'
import { againstPlain, controlOf, type Row, type Stage } from './stage.ts'
import type { Visitor } from './turns.ts'
import { downloadVisitor, HOST, handshakeVisitor, helloVisitor } from './visitors.ts'

/** The steps of these loads are fewer and less alike than those of pages. */
const LONGER = 2

const SNIPPET = 'include snippets/raft-nginx/certificates.conf;'

/** The two forms of certificates.md. */
const FORMS = {
  named: { offset: 2, text: 'the certificate included by its name' },
  snippet: { offset: 3, text: '`certificates.conf` alone' },
} as const

export function tlsSites({ gatewayPort }: NodePlace): string {
  const [named, alone] = [FORMS.named, FORMS.snippet].map(
    ({ offset }) => `listen 127.0.0.1:${gatewayPort + offset} ssl`,
  )
  return `server { ${named} default_server; ${SNIPPET} return 404; }
    server { ${named}; server_name ${HOST}; include raft-compiled/certificates/${HOST}/*.conf; return 204; }
    server { ${alone} default_server; ${SNIPPET} return 404; }
    server { ${alone}; server_name ${HOST}; ${SNIPPET} return 204; }`
}

export async function measureDownload(given: Stage, fleet: Fleet): Promise<Row> {
  const stage = { ...given, seconds: given.seconds * LONGER }
  await compile(fleet, [poolOf(stage.origin.servers)])
  const ofPlain = ({ ports }: Plain): Visitor => downloadVisitor(ports.pool)
  const side = sideOf(fleet.node, () => downloadVisitor(pagePort(fleet.node)))
  const ours = await againstPlain(stage, side, ofPlain)
  const control = await controlOf(stage, ofPlain)
  return { label: 'a download of 1 GB through a pool', must: 1.05, ...ours, control }
}

export async function measureHandshakes(
  stage: Stage,
  fleet: Fleet,
  form: keyof typeof FORMS,
  kind: 'full' | 'resumed',
): Promise<Row> {
  const { node } = fleet
  const body = JSON.stringify({ pem: stage.pem })
  await send(node.httpPort, { path: '/v1/certificates/import', body })
  // The list waits until nginx has the certificate.
  await send(node.httpPort, { path: '/v1/certificates' })
  await compile(fleet, [])
  const visitorAt = (port: number): Visitor =>
    handshakeVisitor(port, stage.fingerprint, kind === 'resumed')
  const ofPlain = ({ ports }: Plain): Visitor => visitorAt(ports.tls)
  const port = node.gatewayPort + FORMS[form].offset
  const side = { ...sideOf(node, () => visitorAt(port)), flood: () => helloVisitor(port) }
  const ours = await againstPlain(stage, side, ofPlain)
  const label = `a ${kind} TLS handshake, ${FORMS[form].text}`
  return {
    label,
    ...(kind === 'full' && { must: 1.05 }),
    ...ours,
    control: await controlOf(stage, ofPlain),
  }
}
