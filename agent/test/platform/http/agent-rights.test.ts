/** Lists the routes that are open to other hosts than voters, so that no route becomes open unnoticed. */
import t from 'tap'
import type { Endpoint } from '../../../src/platform/http/exchange.ts'
import { ROUTES } from '../../server/http/routes.ts'

const ENDPOINTS = ROUTES.flatMap(({ name, endpoints }) =>
  [...endpoints].flatMap(([method, endpoint]) =>
    method === 'HEAD' ? [] : [{ line: `${method} ${name}`, endpoint }],
  ),
)

function linesWhere(matches: (endpoint: Endpoint) => boolean): string[] {
  return ENDPOINTS.flatMap(({ line, endpoint }) => (matches(endpoint) ? [line] : [])).sort()
}

t.test('the writes that a replica may make without a token', async t => {
  t.strictSame(
    linesWhere(({ forReplicas }) => forReplicas),
    ['POST certificates-store-key', 'POST join'],
  )
})

t.test('the reads that an edge may make without a token', async t => {
  t.strictSame(
    linesWhere(({ forEdges }) => forEdges),
    [
      'GET caller',
      'GET certificates',
      'GET certificates-gateway',
      'GET changes',
      'GET edges',
      'GET fleet',
      'GET fleet-events',
      'GET fleet-history',
      'GET fleet-self',
      'GET machine-logs',
      'GET machine-logs-self',
      'GET machine-report',
      'GET machines',
      'GET member-status',
      'GET members',
      'GET pools',
      'GET rollouts',
      'GET rules',
      'GET rules-findings',
      'GET rules-gateways',
      'GET site',
      'GET sites',
      'GET traffic',
      'GET traffic-detail',
      'GET traffic-requests',
    ],
  )
})

t.test('a host that is no member may only ask to join', async t => {
  t.strictSame(
    linesWhere(({ forStrangers }) => forStrangers),
    ['POST join'],
  )
})
