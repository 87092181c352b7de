/** Each change is made twice: as the form sends it, and by the command that the form shows. */
import type { Test } from 'tap'
import type { ListedRule, RuleChange, RuleList } from '../../src/sites/model/rules/api-types.ts'
import type { SiteSpec } from '../../src/sites/model/sites/site.ts'
import type { Values } from '../../ui/forms/fields.ts'
import { commandFor } from '../../ui/lib/intent.ts'
import { CANARY_FORM, POOL_FORM } from '../../ui/pools/forms.ts'
import { RULE_FORMS } from '../../ui/rules/kind-forms.ts'
import { RuleDraft } from '../../ui/rules/rule-draft.ts'
import { siteCommand, specOf, valuesOf } from '../../ui/sites/site-fields.ts'
import { AWKWARD, WHOLE_SITE } from './samples.ts'
import type { SiteScene } from './site-scene.ts'

/** The kind, the id, what is typed, and the sub-command. A later case edits what an earlier one has made. */
const RULES: readonly (readonly [string, string, Values, string])[] = [
  ['deny', '198.51.100.0/24', { reason: AWKWARD, for: '1d2h' }, 'deny add'],
  ['deny', '198.51.100.0/24', { reason: '-1' }, 'rules set'],
  ['allow', '::/0', { everyone: true, dryRun: true }, 'allow add'],
  [
    'limit',
    'twin',
    {
      rate: '5/m',
      burst: 2,
      by: 'header:X-A',
      match: ['path:/a*', `header:X-B=${AWKWARD}`],
      headers: true,
    },
    'limit set',
  ],
  [
    'redirect',
    '~^/item-(\\d+)$',
    { to: '/items/$1', status: 308, dropQuery: true, first: true },
    'redirect set',
  ],
  [
    'header',
    'twin.example/*',
    { headers: { 'X-A': AWKWARD, 'X-B': '1' }, ignoreCase: true },
    'header set',
  ],
  ['maintenance', 'twin.example', { except: ['/a', '/b/*'], retryAfter: 90 }, 'maintenance set'],
  ['maintenance', 'twin.example', { except: ['/a,b'] }, 'rules set'],
  ['purge', 'twin.example/img/*', {}, 'purge'],
  ['proxy', 'trusted', { from: ['192.0.2.0/24', '192.0.3.1'], scheme: 'https' }, 'proxy set'],
  ['pool', 'twin-next', { servers: ['127.0.0.1'] }, 'pool set'],
  [
    'pool',
    'twin',
    {
      servers: ['127.0.0.1:1*2'],
      backup: ['127.0.0.1:2'],
      balance: 'ip',
      slowStartMs: 5000,
      check: { path: '/a?b', intervalMs: 60_000, fall: 5 },
    },
    'pool set',
  ],
  ['pool', 'twin', { servers: ['127.0.0.1:1', '127.0.0.1:2'], backup: undefined }, 'pool set'],
  ['pool', 'twin', { check: undefined, balance: undefined }, 'rules set'],
  ['pool', 'twin-next', { servers: undefined }, 'pool set'],
  ['canary', 'twin', { to: 'twin-next', percent: 2.5, sticky: true }, 'canary set'],
  ['canary', 'twin', { sticky: undefined }, 'rules set'],
]

/** Without the fields that depend on the time of the write. */
function comparable(listed: ListedRule | undefined): object {
  const { expires, order, serial, generation, ...rule } = listed?.rule ?? { missing: true }
  const hours = expires && Math.round((Date.parse(expires) - Date.now()) / 3_600_000)
  return { ...rule, hours, isFirst: Number(order) < 0 }
}

export async function equalCommands(t: Test, scene: SiteScene): Promise<void> {
  await ofRules(t, scene)
  await ofSites(t, scene)
}

async function ofRules(t: Test, { store, shell }: SiteScene): Promise<void> {
  const write = (...changes: RuleChange[]) =>
    store.request('POST', '/v1/rules?force=true', { json: { changes } })
  const forms = [...RULE_FORMS, POOL_FORM, CANARY_FORM]
  for (const form of forms) {
    const { kind } = form
    for (const [, id, typed, words] of RULES.filter(([name]) => name === kind)) {
      const read = async () =>
        (await store.request<RuleList>('GET', '/v1/rules', { query: { kind, id } })).rules[0]
      const before = await read()
      const draft = new RuleDraft(form, before ?? null, before ? {} : { id })
      const values = { ...draft.initial, ...typed }
      // A pool that loses its last backend needs the reader's consent.
      const isForced = 'servers' in typed && typed.servers === undefined
      const command = commandFor(draft.command(values), { isForced })
      await write(draft.change(values))
      const byForm = comparable(await read())
      await write({ kind, id, rule: before?.rule ?? null })
      await shell(command)
      t.ok(command.startsWith(`raft-nginx ${words} `), words)
      t.strictSame(comparable(await read()), byForm, command)
    }
  }
  await write(...RULES.map(([kind, id]) => ({ kind, id, rule: null })))
}

async function ofSites(t: Test, { store, shell, putSite, readSite }: SiteScene): Promise<void> {
  const name = 'whole.example'
  const remove = () => store.request('DELETE', `/v1/sites/${name}`, { json: { wait: false } })
  const { headers, maintenance, access, ...fewer } = WHOLE_SITE
  const edited: SiteSpec = {
    ...fewer,
    aliases: ['w.whole.example'],
    limits: [{ rate: '5/s' }],
    paths: [{ path: '/api', redirect: '/' }],
  }
  let before: SiteSpec | null = null
  for (const spec of [WHOLE_SITE, edited]) {
    const values = { ...valuesOf(spec), name }
    const command = siteCommand(values, before && { name, spec: before })
    await putSite(name, specOf(values))
    const byForm = (await readSite(name)).spec
    await (before ? putSite(name, before) : remove())
    // Its servers are dead, so the exit status may say that it is not live.
    await shell(`${command} || true`)
    t.strictSame((await readSite(name)).spec, byForm, command)
    before = byForm
  }
  await remove()
}
