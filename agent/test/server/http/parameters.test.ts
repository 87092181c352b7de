import t from 'tap'
import { serve } from './harness.ts'
import { request } from './raw-client.ts'

t.test('a parameter that is probably mistyped is refused with the one that was meant', async t => {
  const { tcp, node } = await serve(t)
  for (const [line, words] of [
    ['PUT /v1/kv/a?tll=30s', '"tll"; did you mean ttl?'],
    ['PUT /v1/kv/a?TTL=30s', '"TTL"; did you mean ttl?'],
    ['PUT /v1/kv/a?aquire=x', '"aquire"; did you mean acquire?'],
    ['DELETE /v1/kv/a?recursive', '"recursive"; did you mean recurse?'],
    ['GET /v1/kv/a?idnex=7', '"idnex"; did you mean index?'],
    ['GET /key/a?max-stale=1s', '"max-stale"; did you mean max_stale?'],
    ['GET /v1/watch?prefx=a', '"prefx"; did you mean prefix?'],
    ['PUT /v1/kv/a?flags=1&amp;ttl=1s', '"amp;ttl"; did you mean ttl?'],
    ['PUT /v1/kv/a?flags=1&amp;dc=dc2', '"amp;dc"; did you mean dc?'],
    ['POST /key?ttl=30s', '"ttl"; this route ignores it; use PUT /v1/kv/<key>?ttl='],
    ['DELETE /key/a?cas=7', '"cas"; this route ignores it; use PUT /v1/kv/<key>?cas='],
  ] as const) {
    const answer = await request(tcp, line, { body: '{"a":"b"}' })
    t.equal(answer.status, 400, line)
    t.ok(
      answer.body.includes(line.includes('/v1/kv') ? words : JSON.stringify(words).slice(1, -1)),
      line,
    )
  }
  t.equal(node.proposals, 0)
})

t.test('other unknown parameters, and those of Consul, are accepted', async t => {
  const { tcp } = await serve(t)
  const consul =
    'dc=dc1&token=&pretty&near=_agent&filter=&hash=&cached&node-meta=&passing&seperator=x'
  for (const line of [
    `PUT /v1/kv/a?_=1&t=2&ts=3&r=4&${consul}`,
    `GET /v1/kv/a?v=1&${consul}`,
    `GET /v1/session/list?${consul}`,
    'POST /key?_=123&x=y',
    'GET /key/a?stale&nocache=1',
  ]) {
    const body = line.startsWith('GET') ? '' : '{"a":"b"}'
    t.equal((await request(tcp, line, { body })).status, 200, line)
  }
})
