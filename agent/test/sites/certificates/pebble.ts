/** The ACME test authority pebble and its name server on loopback, behind a proxy by which tests see and change answers. */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import type { IncomingMessage, OutgoingHttpHeaders } from 'node:http'
import { createServer, request } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { probe } from '../../../../scripts/lib/probe.ts'
import { launch } from '../../../../scripts/lib/processes.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import type { Owner } from '../../whole-cluster/harness.ts'

const { PEBBLE_PROGRAM = 'pebble' } = process.env
export const HAS_PEBBLE = spawnSync(PEBBLE_PROGRAM, ['-h']).error === undefined
export const BINDING = { kid: 'shop', key: Buffer.alloc(48, 0xfb).toString('base64url') }

export interface Answer {
  readonly status: number
  readonly headers: OutgoingHttpHeaders
  readonly body: string
}

export const problem = (status: number, type: string, detail: string, headers = {}): Answer => ({
  status,
  headers,
  body: JSON.stringify({ type: `urn:ietf:params:acme:error:${type}`, detail }),
})

export const edited = (answer: Answer, changes: object): Answer => ({
  ...answer,
  body: JSON.stringify({ ...JSON.parse(answer.body), ...changes }),
})

export interface Pebble {
  readonly directory: string
  readonly caFile: string
  /** options of `cert issue` */
  readonly binding: readonly string[]
  /** URL at which the name server takes records */
  readonly dns: string
  /** requests that pebble has accepted */
  readonly accepted: { readonly path: string; readonly payload: string }[]
  /** @param payload of a signed request */
  intercept(path: string, forward: () => Promise<Answer>, payload: string): Promise<Answer>
}

interface PebbleOptions {
  readonly port: number
  /** stands for port 80 */
  readonly httpPort: number
  readonly isSlow: boolean
  /** percent */
  readonly badNonces?: number
  /** `IP:PORT`, in place of pebble's own */
  readonly nameServer?: string
}

const payloadOf = (body: string) =>
  body && String(Buffer.from(JSON.parse(body).payload, 'base64url'))

/** Uses four ports from `port` on. Every name resolves to 127.0.0.1. */
export async function startPebble(
  owner: Owner,
  folder: string,
  { port, httpPort, isSlow, badNonces = 25, nameServer }: PebbleOptions,
): Promise<Pebble> {
  const at = (offset: number) => `127.0.0.1:${port + offset}`
  const save = (name: string, content: string): string => {
    writeFileSync(join(folder, name), content)
    return join(folder, name)
  }
  const { certificate: cert, key, ca } = await siteCertificate(['127.0.0.1'])
  const config = {
    listenAddress: at(1),
    certificate: save('pebble.pem', cert),
    privateKey: save('pebble.key', key),
    httpPort,
    certificateValidityPeriod: 6 * 86_400,
    profiles: { shortlived: { description: '6 days', validityPeriod: 6 * 86_400 } },
    externalAccountBindingRequired: true,
    externalAccountMACKeys: { [BINDING.kid]: BINDING.key },
  }
  const env = {
    PEBBLE_WFE_NONCEREJECT: String(badNonces),
    PEBBLE_AUTHZREUSE: '0',
    ...(isSlow ? { PEBBLE_VA_SLEEPTIME: '8' } : { PEBBLE_VA_NOSLEEP: '1' }),
  }
  const run = (program: string, ...args: string[]) => {
    const child = launch({ program, args, env })
    owner.teardown(() => child.end())
  }
  const off = ['-http01=', '-https01=', '-tlsalpn01=', '-defaultIPv6=']
  run('pebble-challtestsrv', ...off, '-dns01', at(2), '-management', at(3))
  const file = save('pebble.json', JSON.stringify({ pebble: config }))
  run(PEBBLE_PROGRAM, '-strict', '-config', file, '-dnsserver', nameServer ?? at(2))
  const pebble: Pebble = {
    directory: `https://${at(0)}/dir`,
    caFile: save('pebble-ca.pem', ca),
    dns: `http://${at(3)}`,
    binding: ['--eab-kid', BINDING.kid, '--eab-key-file', save('eab', `\ufeff${BINDING.key}\r\n`)],
    accepted: [],
    intercept: (_path, forward) => forward(),
  }
  const forward = async (incoming: Partial<IncomingMessage>, body: string): Promise<Answer> => {
    const { url: path = '', method, headers } = incoming
    const outgoing = request(`https://${at(1)}${path}`, { method, headers, ca }).end(body)
    const [answer] = await once(outgoing, 'response')
    if (body !== '' && answer.statusCode < 300)
      pebble.accepted.push({ path, payload: payloadOf(body) })
    const { 'content-length': _, ...kept } = answer.headers
    return { status: answer.statusCode, headers: kept, body: await text(answer) }
  }
  const proxy = createServer({ cert, key, keepAliveTimeout: 0 }, (incoming, outgoing) => {
    text(incoming)
      .then(body =>
        pebble.intercept(incoming.url ?? '', () => forward(incoming, body), payloadOf(body)),
      )
      .then(({ status, headers, body }) => outgoing.writeHead(status, headers).end(body))
      .catch(() => outgoing.destroy())
  }).listen(port, '127.0.0.1')
  owner.teardown(() => proxy.close().closeAllConnections())
  await until(
    'pebble answers',
    () => forward({ url: '/dir' }, '').then(Boolean, () => false),
    90_000,
  )
  await until('its name server answers', async () => (await probe(pebble.dns)) !== null)
  return pebble
}
