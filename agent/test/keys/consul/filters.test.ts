import t from 'tap'
import { serve } from '../../server/http/harness.ts'
import { request } from '../../server/http/raw-client.ts'

t.test('lists of members are filtered, or the filter is refused', async t => {
  const { tcp } = await serve(t)
  for (const [target, names] of [
    ['catalog/nodes?filter=Node%20==%20%22node1%22', 'node1'],
    ['catalog/nodes?filter=Node!=node1', 'node0 node2'],
    ['catalog/nodes?filter=&node-meta=', 'node0 node1 node2'],
    ['catalog/nodes?node-meta=rack:1', ''],
    ['agent/members?filter=Name==%60node2%60', 'node2'],
  ] as const) {
    const { body } = await request(tcp, `GET /v1/${target}`)
    const found = JSON.parse(body) as { readonly Node?: string; readonly Name?: string }[]
    t.equal(found.map(({ Node, Name }) => Node ?? Name).join(' '), names, target)
  }
  for (const target of [
    'catalog/nodes?index=1&filter=Meta.rack==1',
    'catalog/nodes?filter=Node==node1%20or%20Node==node2',
    'catalog/services?filter=ServiceTags%20is%20empty',
    'agent/members?filter=Rack==1',
  ]) {
    t.match(await request(tcp, `GET /v1/${target}`), { status: 400, body: /^Invalid filter: / })
  }
})
