// tier: long

/** The package `raft-nginx-client`: packed, installed offline in an empty folder, type-checked and run. */
import { execFile } from 'node:child_process'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { ROOT } from '../../../../scripts/lib/layout.ts'
import { buildClientPackage } from '../../../../scripts/packaging/client-package.ts'
import { VERSION } from '../../../src/lib/os/package-files.ts'
import { realAgent } from '../../server/http/real-agent.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { OPERATING } from './examples.ts'

const WRONG = `import { connect } from 'raft-nginx-client'
const cluster = connect('localhost:1')
void cluster.sites.set('a.example', { tls: 'on' })
void cluster.rules.set('redirect', '/a', { rate: '1/s' })
void cluster.pools.setCanary('a', { percent: 5 })
void cluster.certificates.issue({ names: 'a.example' })
void cluster.sites.set('a.example', { paths: [{ path: '/a', strip: 5 }] })
void cluster.sites.set('a.example', { paths: [{ path: 5 }] })
`

/** An entry of `paths` may be written without `path`, and is returned with it. */
const PATHS = `import { connect, type RuleInput, type SiteSpec } from 'raft-nginx-client'
const cluster = connect('localhost:1')
interface OwnPath { path: string; strip?: boolean }
export const steps = (spec: SiteSpec) => spec.paths?.map(({ path }) => path?.split('/').length)
export const first = async (): Promise<string> => (await cluster.sites.get('a.example'))!.spec.paths![0]!.path
export const ofRule = (rule: RuleInput<'site'>) => rule.paths?.some(({ path }) => path?.startsWith('/api'))
export const own = (paths: OwnPath[]): SiteSpec => ({ paths })
export const read = async (): Promise<SiteSpec> => (await cluster.sites.get('a.example'))!.spec
export const stripped = (spec: SiteSpec): SiteSpec => ({ ...spec, paths: spec.paths?.map(each => ({ ...each, strip: true })) })

export const assets: SiteSpec = { paths: [{ suffixes: ['.css'], cache: true }, { pattern: '^/a' }, { path: '/b' }] }
export const asRule: RuleInput<'site'> = { paths: [{ suffixes: ['.css'], cache: true }] }
export const keys = assets.paths?.map(each => each.path ?? each.pattern ?? each.suffixes?.join())
export const optional = (paths: { path?: string; pattern: string }[]): SiteSpec => ({ paths })
export const set = (path?: string) => cluster.sites.set('a.example', { paths: [{ path, suffixes: ['.css'] }] })
export const maybe = (path?: string): SiteSpec => ({ paths: [{ path, suffixes: ['.css'] }] })
export const again = () => cluster.sites.set('a.example', assets)
`

t.test("the manual's examples compile and run with nothing else installed", async t => {
  const out = temporaryDirectory(t)
  const project = temporaryDirectory(t)
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, { cwd: project })
  const { base } = await realAgent(t)
  writeFileSync(join(project, 'package.json'), '{"type":"module"}')
  await run(
    'npm',
    'install',
    '--offline',
    '--no-audit',
    '--cache',
    out,
    buildClientPackage(out, VERSION),
  )
  const installed = readdirSync(join(project, 'node_modules')).filter(name => !name.startsWith('.'))
  t.strictSame(installed, ['raft-nginx-client'])

  const program = OPERATING.join('\n').replace(/connect\(\[.*\]/, `connect(['${base}']`)
  writeFileSync(join(project, 'right.ts'), program)
  writeFileSync(join(project, 'wrong.ts'), WRONG)
  writeFileSync(join(project, 'paths.ts'), PATHS)
  const options =
    '--strict --module nodenext --target es2022 --skipDefaultLibCheck right.ts wrong.ts paths.ts'
  const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
  const checked = await run(process.execPath, tsc, ...options.split(' ')).catch(
    (error: { stdout: string }) => error,
  )
  t.strictSame(
    checked.stdout.match(/^\S+\(\d+/gm),
    [3, 4, 5, 6, 7, 8].map(line => `wrong.ts(${line}`),
    checked.stdout,
  )

  const promised = [...program.matchAll(/console\.log.* \/\/ (.*)/g)].map(([, line]) => line)
  t.strictSame((await run(process.execPath, 'right.js')).stdout.trimEnd().split('\n'), promised)
  const required = await run(
    process.execPath,
    '--input-type=commonjs',
    '-p',
    "typeof require('raft-nginx-client').connect",
  )
  t.equal(required.stdout, 'function\n')
})
