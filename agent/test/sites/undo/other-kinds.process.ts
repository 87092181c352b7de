// tier: long

/** What is no rule in the history, and versions of keys: through a follower, and while the leader changes. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { kill, start } from '../../../../scripts/lib/operations.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { connect } from '../../../src/sdk/client/client.ts'
import type { ChangeList } from '../../../src/types/changes.ts'
import { run } from '../../cli/harness.ts'
import { CALM, startCluster, temporaryDirectory } from '../../whole-cluster/harness.ts'

t.setTimeout(300_000)

t.test('files, tokens, certificates, keys and members have their authors', async t => {
  const cluster = await startCluster(t, { peers: 'tls' }, { ...CALM, structure: { enabled: true } })
  const directory = temporaryDirectory(t)
  const first = await cluster.leader()
  const follower = cluster.others(first)[0] as NodePlace
  const store = connect(agentUrl(follower))
  const cli = async (line: string): Promise<string> => {
    const { code, stdout, stderr } = await run(['-e', agentUrl(follower), ...line.split(' ')])
    return `${code} ${stdout}${stderr}`
  }
  const recorded = async (summary: string) => {
    const find = async () =>
      (await store.request<ChangeList>('GET', '/v1/changes')).changes.find(each =>
        each.summary.includes(summary),
      )
    await until(`the history has "${summary}"`, async () => (await find()) !== undefined)
    return find()
  }
  const author = { kind: 'user', host: follower.id }
  const push = (text: string, message: string) => {
    mkdirSync(join(directory, 'site/files'), { recursive: true })
    writeFileSync(join(directory, 'site/files/motd'), text)
    return cli(`config-sync push ${directory}/site -m ${message}`)
  }

  await push('good\n', 'first')
  await push('password hunter2\n', 'second')
  const pushed = await recorded('changed nginx-file files/motd')
  t.match(pushed, { author, message: 'second' })
  t.match(await cli(`diff ${pushed?.number}`), /-good\n *\+password hunter2/)
  t.match(await cli(`undo ${pushed?.number}`), /^0 /)
  t.equal((await store.get('nginx/files/motd'))?.value, 'good\n')
  await cli('kv set nginx/files/plain x -m plain')
  t.match(await recorded('added nginx-file files/plain'), { author, message: 'plain' })

  const { certificate, key } = await siteCertificate(['shop.example'])
  writeFileSync(join(directory, 'site.pem'), certificate + key, { mode: 0o600 })
  await cli(`cert import ${directory}/site.pem -m bought`)
  t.match(await recorded('imported certificate shop.example'), { author, message: 'bought' })
  const secret = /secret +(\S+)/.exec(await cli('acl add --name deploy -m hired'))?.[1] ?? ''
  const token = await recorded('added token deploy')
  t.match(token, { author, message: 'hired' })
  t.match(await cli(`undo ${token?.number}`), /^1 .*token deploy stays/s)
  const everything = JSON.stringify(await store.request('GET', '/v1/changes/diff?since=0'))
  t.match(everything, /"certificate".*"token"|"token".*"certificate"/)
  t.notOk(everything.includes(secret) || /PRIVATE KEY|encryptedKey|"hash"/.test(everything))

  await cli('deny add 192.0.2.1')
  const left = await cli(`rollback --to ${pushed?.number}`)
  t.match(left, /^0 .*certificate shop.example stays/s)
  t.strictSame(
    (await store.list('nginx/')).entries.map(({ value }) => value),
    ['password hunter2\n'],
  )

  await cli('kv versions enable app/')
  await cli('kv set app/a good -m typed')
  const [good] = (await store.versions.log('app/a')).versions
  t.match(good, { author, message: 'typed' })
  const visitor = connect(cluster.gateways)
  await visitor.delete('app/', { recurse: true })
  await kill(first)
  await visitor.versions.rollback('app/', good?.index ?? 0)
  t.equal((await visitor.get('app/a'))?.value, 'good')
  await start(cluster.place, first)
  await cli(`leader set ${first.id}`)

  await cli(`members remove ${first.id} -m retired`)
  t.match(await recorded(`removed member ${first.id}`), { author, message: 'retired' })
})
