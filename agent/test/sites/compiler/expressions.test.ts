// tier: rest

/** Without `pcre_jit`, a worker serves nobody else while it matches. So each expression that we write must take linear time. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { PACKAGE_ROOT } from '../../../src/lib/os/package-files.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import {
  type Directive,
  flatten,
  parseDirectives,
  unescaped,
} from '../../../src/nginx/config/syntax.ts'
import { readEntries } from '../../../src/sites/apply/file/entries.ts'
import { fileSections } from '../../../src/sites/apply/file/sections.ts'
import { parsePcre } from './expressions/pcre-syntax.ts'
import { worstInput } from './expressions/worst-input.ts'
import { fixtureFiles, ownFiles } from './render-fixture.ts'

t.setTimeout(300_000)

/** The longest request line and header that a site accepts. */
const INPUT_BYTES = 32 * 1024
/** Some milliseconds. A quadratic expression needs hundreds of times as many. */
const STEPS_MAX = 40 * INPUT_BYTES
const EDGE = { size: '64m', socket: '/run/fill.sock', bundle: '/opt/edge.js', staleMaxMs: 1_000 }

/** nginx joins the subjects of these from several values. So each has the separators without which the expression would backtrack. */
const ALWAYS_MATCHING = ['(?<raft_key>', '(?<rn_tn>']

interface Expression {
  readonly source: string
  readonly ignoreCase: boolean
  /** of the longest input */
  readonly bytes: number
}

function worstOf({ source, ignoreCase, bytes }: Expression) {
  return worstInput(parsePcre(source, ignoreCase), bytes, STEPS_MAX)
}

function expressionsIn(directives: readonly Directive[], pathBytes = INPUT_BYTES): Expression[] {
  return directives.flatMap(directive => {
    const { name, block } = directive
    const args = directive.args.map(unescaped)
    const bytes =
      name === 'location' || name === 'rewrite' || /^\(?\$uri$/.test(args[0] ?? '')
        ? pathBytes
        : INPUT_BYTES
    const inner = name === 'server' ? pathLimitIn(directive) : pathBytes
    return [
      ...sourcesOf(unescaped(name), args).map(([mark, source]) => ({
        source,
        ignoreCase: mark.endsWith('*'),
        bytes,
      })),
      ...expressionsIn(block ?? [], inner),
    ]
  })
}

function sourcesOf(name: string, args: readonly string[]): [mark: string, source: string][] {
  if (name === 'rewrite' || name === 'fastcgi_split_path_info') return [['~', args[0] ?? '']]
  const at = args.findIndex(arg => /^!?~\*?$/.test(arg))
  const source = args[at + 1] ?? ''
  // The parenthesis that closes a condition is a word of its own only after a quoted word.
  const isClosing = name === 'if' && at + 2 === args.length
  if (at >= 0) return [[args[at] ?? '', isClosing ? source.slice(0, -1) : source]]
  return [name, ...args].flatMap(word => {
    const [, mark, rest = ''] = /^(~\*?)(.*)/s.exec(word) ?? []
    return mark === undefined ? [] : [[mark, rest]]
  })
}

/** A site with patterns refuses long paths before nginx tries them. */
function pathLimitIn({ block }: Directive): number {
  const words = flatten(block).flatMap(({ args }) => args)
  const [limit] = words.flatMap(word => /^\(\?s\)\^\.\{(\d+)\}$/.exec(word)?.[1] ?? [])
  return Number(limit ?? INPUT_BYTES)
}

function filesIn(folder: string, suffix: string): [name: string, text: string][] {
  const names = readdirSync(join(PACKAGE_ROOT, folder)).filter(name => name.endsWith(suffix))
  return names.map(name => [name, readFileSync(join(PACKAGE_ROOT, folder, name), 'utf8')])
}

async function renderedRecipe([name, text]: readonly [string, string]): Promise<[string, string]> {
  const { entries } = await readEntries(text, fileSections(RULE_KINDS))
  const sites = entries.filter(({ section }) => section.kind.name === 'site')
  const files = fixtureFiles({
    sites: Object.fromEntries(sites.map(({ id, fields }) => [id, fields])),
  })
  return [name, [...files.values()].join('\n')]
}

t.test('the search finds slow expressions', async t => {
  const isSlow = (source: string) =>
    worstOf({ source, ignoreCase: false, bytes: INPUT_BYTES }).steps > STEPS_MAX
  for (const source of ['\\.php[^/]{0,255}$', ':.*:\\d$', '^/.*/x/.*y$', '^(?:a|b+)*c'])
    t.ok(isSlow(source), source)
  for (const source of ['\\.php$', '^/[^/]*/x/.*y$', '(?s)^(.*?\\.php)(/.*)?$'])
    t.notOk(isSlow(source), source)
})

t.test('snippets, examples, fixtures and recipes have no slow expression', async t => {
  const files = [
    ...ownFiles({}),
    ...ownFiles({ edge: EDGE }),
    ...filesIn('nginx/examples', '.conf'),
    ...filesIn('agent/test/sites/compiler/fixtures', '.conf'),
    ...(await Promise.all(filesIn('nginx/recipes', '.yaml').map(renderedRecipe))),
  ]
  const found = files.flatMap(([name, text]) =>
    expressionsIn(parseDirectives(text)).map(
      each => [JSON.stringify(each), { ...each, name }] as const,
    ),
  )
  const distinct = [...new Map(found).values()].filter(({ source }) =>
    ALWAYS_MATCHING.every(mark => !source.includes(mark)),
  )
  t.ok(distinct.length > 100, `${distinct.length} expressions`)
  const slow = distinct.flatMap(each => {
    const { steps, ...input } = worstOf(each)
    return steps > STEPS_MAX ? `${each.name}: ${each.source} on ${JSON.stringify(input)}` : []
  })
  t.strictSame(slow, [])
})
