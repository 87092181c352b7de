/** Which spellings of a forwarding header a gRPC site removes. */
import t from 'tap'
import { text } from '../../../src/sites/compiler/output/values.ts'
import { REMOVED, setHeaders } from '../../../src/sites/site/render/request-headers.ts'

t.test('a header that the site sets cannot be imitated', async t => {
  for (const [module, value, isRemoved] of [
    ['grpc', text('10.0.0.1'), true],
    ['grpc', REMOVED, false],
    ['proxy', REMOVED, true],
  ] as const) {
    const lines = JSON.stringify(setHeaders(module, [['X-Client-IP', value]]))
    t.equal(lines.includes('x_client_ip'), isRemoved, module)
  }
})
