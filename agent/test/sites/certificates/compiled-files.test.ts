// tier: rest

/** What the compiler makes of the certificates that an agent sends. */
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { StoreKey } from '../../../src/platform/key-file.ts'
import { renderCertificateFiles } from '../../../src/sites/certificates/compiled/files.ts'
import type {
  GenerationReport,
  StoredPair,
} from '../../../src/sites/certificates/compiled/messages.ts'
import type { RunningGeneration } from '../../../src/sites/certificates/compiled/source.ts'
import { servedCertificates } from '../../../src/sites/certificates/local-gateway.ts'
import type { PartContext, PartFiles } from '../../../src/sites/compiler/generation-part.ts'

const storeKey = new StoreKey()
const keyFile = join(t.testdir(), 'certificates.key')
const WITH_MEMORY = 'js_shared_dict_zone zone=raft_certificates:48m;\n'

t.beforeEach(() => writeFileSync(keyFile, storeKey.line(), { mode: 0o600 }))

async function stored(name: string, storedAt = 1): Promise<StoredPair> {
  const { certificate, key } = await siteCertificate([name])
  return { name, chain: certificate, encryptedKey: storeKey.encrypt(key), storedAt }
}

function render(
  certificates: readonly StoredPair[],
  context: Partial<PartContext> = {},
): PartFiles & { readonly report: GenerationReport } {
  const made = renderCertificateFiles(
    { keyFile, keyId: storeKey.id, account: null, certificates },
    { reload: 'auto', dump: '', agentUid: null, previous: () => null, ...context },
  )
  return { ...made, report: made.report as GenerationReport }
}

const after = ({ files }: PartFiles) => ({ previous: (name: string) => files.get(name) ?? null })
const asking = (...folders: string[]) =>
  folders.map(each => `include raft-compiled/certificates/${each}/*.conf;\n`).join('')

const [shop, blog, wild] = await Promise.all([
  stored('shop.test'),
  stored('blog.test'),
  stored('*.shop.test'),
])

t.test('a cluster without certificates adds nothing', async t => {
  const { files, http } = render([])
  t.strictSame([files.size, http], [0, ''])
})

t.test('only what was parsed is written', async t => {
  const { files, report } = render(
    [
      { ...shop, chain: `a remark\n${shop.chain}` },
      { ...blog, name: 'a remark' },
    ],
    { dump: asking('shop.test') },
  )
  t.notMatch([...files.values()].join(), 'a remark')
  t.equal(report.served.length, 1)
  t.match(report.problem, 'its name is not a host name')
})

t.test('a faulty certificate keeps its previous one, and holds back no other', async t => {
  const first = render([shop])
  for (const fault of [{ chain: 'x' }, { encryptedKey: 'x' }, { chain: blog.chain }]) {
    const { report } = render([{ ...shop, ...fault }, blog], after(first))
    t.match(report, { served: { length: 2, 0: first.report.served[0] } })
    t.match(report.problem, /^the compiler cannot write shop.test: /)
  }
  const rival = { ...(await stored('shop.test', 2)), name: 'www.shop.test', encryptedKey: 'x' }
  const { report } = render([shop, rival], { ...after(first), dump: asking('shop.test') })
  t.strictSame(report.fixed, [['shop.test', first.report.served[0]]])
})

t.test('without the key file, certificates stay until they are removed', async t => {
  const first = render([shop, blog])
  rmSync(keyFile)
  t.strictSame(render([shop, blog], after(first)), first)
  const { report } = render([await stored('shop.test', 2), wild], after(first))
  t.strictSame(report.served, first.report.served.slice(0, 1))
  t.match(report.problem, 'shop.test and 1 more: the key that encrypts the certificates is not in')
})

t.test('each folder that nginx asks for gets a file', async t => {
  const folders = asking('shop.test', 'a.shop.test', '_.shop.test', 'new.test', '..')
  const dump = `${folders}# ${asking('comment.test')}`
  const hostsOf = (context: Partial<PartContext>) =>
    render([shop, wild], context).report.fixed.map(([host]) => host)
  const hosts = ['shop.test', 'a.shop.test', '*.shop.test']
  t.strictSame(hostsOf({ dump: WITH_MEMORY + dump }), hosts)
  t.strictSame(hostsOf({ dump, reload: 'manual' }), hosts)
  t.strictSame(hostsOf({ dump: WITH_MEMORY + dump, reload: 'manual' }), [])
  const { files } = render([shop, wild], { dump })
  t.equal([...files.keys()].filter(name => name.endsWith('/tls.conf')).length, 4)
  t.match(files.get('certificates/new.test/tls.conf'), 'snippets/raft-nginx/certificates.conf')
})

t.test('a gateway serves what all its ways in use have', async t => {
  const generation: RunningGeneration = {
    served: ['a', 'b'],
    fixed: [],
    isUsed: true,
    reload: 'auto',
    problem: null,
    isBehind: true,
    displaced: [],
    isFresh: true,
  }
  const ways = (changes: object, memory: string[] | null, companion: string[] | null = null) =>
    servedCertificates({ memory, companion, generation: { ...generation, ...changes } })
  t.strictSame(ways({}, ['c']), { served: ['c'], problem: null })
  t.match(ways({ displaced: ['c'] }, ['c']), { served: { length: 0 }, reload: 'due' })
  t.match(ways({ displaced: ['c'], isFresh: false }, ['c']).problem, 'older certificate as a file')
  t.hasStrict(ways({ reload: 'manual' }, null), { served: ['a', 'b'], reload: 'manual' })
  t.strictSame(ways({}, null, ['b', 'c']).served, ['b'])
  t.strictSame(ways({ isUsed: false }, null, ['c']), { served: ['c'], problem: null })
})
