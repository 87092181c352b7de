/** Traces of writes through real gateways, as a collector receives them. */

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import t from 'tap'
import { agentUrl, gatewayUrl } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(180_000)

type Span = Record<'traceId' | 'spanId' | 'parentSpanId' | 'name' | 'resource', string>

interface Export {
  readonly resourceSpans: { resource: object; scopeSpans: { spans: Span[] }[] }[]
}

const CLIENT = '00f067aa0ba902b7'

t.test('a sampled write is traced through gateway, leader and disk', async t => {
  const spans: Span[] = []
  const collector = createServer(async (incoming, outgoing) => {
    const body = await text(incoming).catch(() => null)
    if (body === null || incoming.url !== '/v1/traces') return outgoing.writeHead(404).end()
    for (const { resource, scopeSpans } of (JSON.parse(body) as Export).resourceSpans) {
      const own = scopeSpans.flatMap(scope => scope.spans)
      spans.push(...own.map(span => ({ ...span, resource: JSON.stringify(resource) })))
    }
    return outgoing.end('{}')
  }).listen(0, '127.0.0.1')
  await once(collector, 'listening')
  t.teardown(() => void collector.close())
  const endpoint = `http://127.0.0.1:${(collector.address() as AddressInfo).port}`
  const cluster = await startCluster(t, { peers: 'secret' }, { tracing: { endpoint } })
  const write = async (url: string, traceparent: string, headers = {}) => {
    const init = { method: 'PUT', body: 'secret', headers: { traceparent, ...headers } }
    return (await (await fetch(`${url}/v1/kv/secret`, init)).text()).trim() === 'true'
  }
  /** From the disk up to the client. */
  const chainOf = async (traceId: string): Promise<Span[]> => {
    let chain: Span[] = []
    await until('the spans arrive', () => {
      chain = spans.filter(span => span.traceId === traceId && span.name === 'disk').slice(0, 1)
      for (const child of chain)
        chain.push(...spans.filter(span => span.spanId === child.parentSpanId).slice(0, 1))
      return chain.at(-1)?.parentSpanId === CLIENT
    })
    return chain
  }
  const agentSpans = ['disk', 'commit', 'PUT /v1/kv/{key}']
  const ignored = 'f'.repeat(32)

  for (const [at, node] of cluster.nodes.entries()) {
    const traceId = String(at + 1).repeat(32)
    const unusable = [
      `00-${ignored}-${CLIENT}-00`,
      `ff-${ignored}-${CLIENT}-01`,
      `00-${ignored}-${CLIENT}-01-x`,
    ]
    for (const header of [...unusable, `00-${traceId}-${CLIENT}-01`]) {
      await until('the write is applied', () => write(gatewayUrl(node), header))
    }
    const chain = await chainOf(traceId)
    t.strictSame(
      chain.map(({ name }) => name),
      [...agentSpans, 'gateway'],
    )
    t.match(chain.at(-1)?.resource, node.id)
  }

  // The fast path leaves a header with an underscore to Node's parser.
  const direct = 'a'.repeat(32)
  await until('the write is applied', async () =>
    write(agentUrl(await cluster.leader()), `00-${direct}-${CLIENT}-01`, { a_b: '1' }),
  )
  t.strictSame(
    (await chainOf(direct)).map(({ name }) => name),
    agentSpans,
  )
  t.notMatch(JSON.stringify(spans), ignored)
  t.notMatch(JSON.stringify(spans), 'secret')
})
