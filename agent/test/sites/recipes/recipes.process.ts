// runs: network, oldest-nginx-in-long

/** Every recipe is valid, and a real compiler and nginx accept them all together. No agent runs, so no backend is contacted. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t, { type Test } from 'tap'
import { ensureGixy, gixyFindings } from '../../../../scripts/lib/gixy.ts'
import { ROOT } from '../../../../scripts/lib/layout.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { readEntries } from '../../../src/sites/apply/file/entries.ts'
import { fileSections } from '../../../src/sites/apply/file/sections.ts'
import { identifyOwner } from '../../../src/sites/apply/owner.ts'
import { type Plan, planFile } from '../../../src/sites/apply/plan.ts'
import { NGINX } from '../../nginx-program.ts'
import { IS_SHORT_RUN } from '../../tier.ts'
import { type Gateway, renderedGateway } from '../compiler/gateway.ts'
import { isExplained } from './gixy-findings.ts'
import { movedTo, RECIPE_NAMES, readRecipe } from './recipes.ts'

t.setTimeout(300_000)

/** As for a cluster that has nothing yet. */
async function planOf(name: string, text: string): Promise<Plan> {
  const sections = fileSections(RULE_KINDS)
  const { entries, mistakes } = await readEntries(text, sections)
  const plan = planFile({
    kinds: RULE_KINDS,
    sections,
    entries,
    owner: identifyOwner('-', name),
    stored: () => new Map(),
    takesOver: false,
    hasMistakes: mistakes.length > 0,
    nowMs: Date.now(),
  })
  return { ...plan, mistakes: [...mistakes, ...plan.mistakes] }
}

async function checkWithGixy(t: Test, gateway: Gateway): Promise<void> {
  const missing = ensureGixy()
  await t.test('gixy reads them', { skip: missing ?? false }, async t => {
    const args = ['-T', '-q', '-p', gateway.node.prefix, '-c', gateway.path('nginx.conf')]
    const dump = gateway.path('dump.txt')
    const text = `${execFileSync(NGINX, args, { maxBuffer: 2 ** 26, stdio: 'pipe' })}`
    // gixy cannot parse possessive quantifiers and atomic groups. Plain ones match all that they do.
    writeFileSync(dump, text.replaceAll(/(?<=(?:[\])]|\\S)[*+])\+/g, '').replaceAll('(?>', '(?:'))
    const findings = gixyFindings(dump)
    t.ok(
      findings.some(({ config }) => config.includes('wordpress.example')),
      'with the files of the sites',
    )
    const unexplained = findings.filter(each => !isExplained(each))
    t.strictSame(
      unexplained.map(({ plugin, reason, config }) => `${plugin}: ${reason}\n${config}`),
      [],
    )
  })
}

t.test('the recipes load', { timeout: 240_000 }, async t => {
  const gateway = await renderedGateway(t)
  const www = join(dirname(gateway.node.directory), 'www')
  const rules = await gateway.startAgent({ reload: 'auto' })
  for (const name of RECIPE_NAMES) {
    const text = movedTo(www, readRecipe(name))
    for (const [directory] of text.matchAll(/(?<=directory: )[^\s,}]+/g))
      mkdirSync(directory, { recursive: true })
    const { mistakes, notes, changes } = await planOf(name, text)
    t.strictSame({ mistakes, notes }, { mistakes: [], notes: [] }, name)
    for (const { kind, id, rule } of changes) rules.write({ [`${kind}/${id}`]: rule ?? null })
  }

  await gateway.startNginx()
  gateway.startCompiler()
  const state = await gateway.reaches('nginx runs them', ({ reloaded }) => reloaded === rules.index)
  t.strictSame(state.siteProblems ?? [], [], 'no site is left out, also not in part')
  const generated = readFileSync(join(gateway.generation, 'sites.conf'), 'utf8')
  t.strictSame(
    RECIPE_NAMES.filter(name => !generated.includes(`${name}.example`)),
    [],
  )
  t.ok(gateway.passesTest(), 'nginx -t')
  if (!IS_SHORT_RUN) await checkWithGixy(t, gateway)
})

t.test('the manual and each recipe say what it lacks and whether it was run', async t => {
  const manual = readFileSync(join(ROOT, 'agent/docs/topics/applications.md'), 'utf8')
  const rows = [...manual.matchAll(/^\| \[.+\]\(.+\/([\w-]+)\.yaml\) \| (.+?) \|(.*?)\|(.*?)\|$/gm)]
  t.strictSame(rows.map(([, name]) => name).sort(), [...RECIPE_NAMES].sort())
  for (const [, name = '', verdict, lacks = '', run = ''] of rows) {
    const [, second, third = ''] = readRecipe(name).split('\n')
    const isRun = existsSync(join(ROOT, `agent/test/sites/recipes/programs/${name}.ts`))
    t.equal(second, isRun ? `# Run with: ${run.trim()}.` : `# Not run.${run.trim()}`, name)
    const lacking = /^# Lacks: (.+)\.$/.exec(third)?.[1] ?? ''
    t.strictSame([verdict, lacks.trim()], [lacking ? 'with a loss' : 'fully', lacking], name)
  }
})
