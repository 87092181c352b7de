import t from 'tap'
import { serve, WAYS } from '../../server/http/harness.ts'
import { request } from '../../server/http/raw-client.ts'

const HEADERS = ['X-Consul-Namespace: default', 'X-Consul-Partition: default']
const QUERY = 'ns=default&partition=default'

for (const { way, ...how } of WAYS) {
  t.test(`${way}: the namespace and the partition "default" are this cluster`, async t => {
    const { tcp } = await serve(t, { ...how })
    const send = (line: string, headers: string[] = [], body = '') =>
      request(tcp, line, { headers, ...(body !== '' && { body }) })
    t.equal((await send(`PUT /v1/kv/k?${QUERY}`, [], 'one')).body, 'true')
    t.equal((await send('GET /v1/kv/k?raw', HEADERS)).body, 'one')
    t.equal((await send('PUT /v1/kv/k', HEADERS, 'two')).body, 'true')
    t.equal((await send(`GET /v1/kv/k?raw&${QUERY}`)).body, 'two')
    const KV = { Verb: 'get', Key: 'k', Namespace: 'default', Partition: 'default' }
    t.equal((await send(`PUT /v1/txn?${QUERY}`, HEADERS, JSON.stringify([{ KV }]))).status, 200)

    t.equal((await send('GET /v1/kv/k?ns=team', HEADERS)).status, 400)
    t.equal((await send('GET /v1/kv/k?ns=default&partition=team')).status, 400)
    const mixed = ['X-Consul-Namespace: default', 'X-Consul-Partition: team']
    t.equal((await send('GET /v1/kv/k', mixed)).status, 400)
  })
}
