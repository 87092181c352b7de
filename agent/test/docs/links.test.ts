// tier: rest

/** Checks that every link between the pages of the manual leads to an existing file and heading. */

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t from 'tap'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const LINK = /\[(?:[^\][]|\[[^\]]*\])*\]\(([^)\s]+)(?: "[^"]*")?\)/g
/** The path of a page as source code and scripts name it. */
const PAGE = /\bagent\/docs\/[\w/.-]+\.(?:md|json|yaml|svg)\b/g

const listFiles = (...args: string[]): string[] =>
  execFileSync('git', ['ls-files', ...args], { cwd: ROOT, encoding: 'utf8' }).split('\n')

/** Untracked files in other places are the user's. */
const newFiles = listFiles('--others', '--exclude-standard', 'agent', 'nginx', 'njs', 'scripts')
const files = [...listFiles(), ...newFiles].filter(
  file => file !== '' && existsSync(join(ROOT, file)),
)

const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8')

/** The text without code, in which brackets are no links and `#` begins no heading. */
function withoutCodeBlocks(text: string): string {
  return text.replace(/^( *)(```|~~~)[\s\S]*?^\1\2 *$/gm, '')
}

function targetsIn(text: string): readonly string[] {
  const prose = withoutCodeBlocks(text).replace(/`[^`\n]*`/g, 'code')
  return [...prose.matchAll(LINK)].flatMap(([, target = '']) =>
    /^[a-z]+:/.test(target) ? [] : [decodeURIComponent(target)],
  )
}

/** The anchors that GitHub gives to the headings of a page. */
function anchorsIn(text: string): ReadonlySet<string> {
  const anchors = new Set<string>()
  for (const [, heading = ''] of withoutCodeBlocks(text).matchAll(/^#{1,6} +(.+)$/gm)) {
    const shown = heading.replace(/\[([^\]]*)\]\([^)]*\)/g, '$1').trim()
    const anchor = shown
      .toLowerCase()
      .replace(/[^\p{L}\p{M}\p{N}\p{Pc} -]/gu, '')
      .replaceAll(' ', '-')
    let unique = anchor
    let count = 0
    while (anchors.has(unique)) unique = `${anchor}-${++count}`
    anchors.add(unique)
  }
  return anchors
}

/** What is wrong with a link on the page `from`; null if it leads somewhere. */
function problemOf(from: string, target: string): string | null {
  const [path = '', anchor] = target.split('#')
  const file = path === '' ? from : join(dirname(from), path)
  if (!existsSync(join(ROOT, file))) return `${from}: ${target}: there is no ${file}`
  if (anchor === undefined || !file.endsWith('.md')) return null
  return anchorsIn(read(file)).has(anchor) ? null : `${from}: ${target}: no such heading`
}

t.test('every link leads to an existing file and heading', async t => {
  const pages = files.filter(file => file.endsWith('.md'))
  const links = pages.flatMap(page => targetsIn(read(page)).map(target => ({ page, target })))
  t.ok(links.length >= 40, `${links.length} links on ${pages.length} pages`)
  const problems = links.flatMap(({ page, target }) => problemOf(page, target) ?? [])
  t.strictSame(problems, [])
})

t.test('every page that source code names exists', async t => {
  const sources = files.filter(file => !file.endsWith('.md'))
  const missing = sources.flatMap(file =>
    (read(file).match(PAGE) ?? [])
      .filter(page => !existsSync(join(ROOT, page)))
      .map(page => `${file} names ${page}`),
  )
  t.strictSame(missing, [])
})

t.test('the index links to every page', async t => {
  const listed = targetsIn(read('agent/docs/README.md')).map(target => join('agent/docs', target))
  const pages = files.filter(file => /^agent\/docs\/\w+\/[\w-]+\.md$/.test(file))
  t.ok(pages.length > 40, `${pages.length} pages`)
  t.strictSame(
    pages.filter(page => !listed.includes(page)),
    [],
  )
})

/** "The SQL engine" is in sql-engine.md. */
function fileNameOf(title: string): string {
  const words = title.toLowerCase().replace(/^the /, '').match(/\w+/g) ?? []
  return `${words.join('-')}.md`
}

t.test('each page of the guide, the topics and the reference is named after its title', async t => {
  const pages = files.filter(file =>
    /^agent\/docs\/(?:guide|topics|reference)\/[\w-]+\.md$/.test(file),
  )
  t.ok(pages.length > 40, `${pages.length} pages`)
  const titleOf = (page: string) => /^# (.+)$/m.exec(read(page))?.[1] ?? ''
  t.strictSame(
    pages.filter(page => basename(page) !== fileNameOf(titleOf(page))),
    [],
  )
})

/** Users' Prometheus, Grafana and editors load these by their paths. */
const LOADED = ['alerts.yml', 'apply.schema.json', 'grafana-dashboard.json']

t.test('the files that users load keep their paths, and all pages are in folders', async t => {
  const atTop = files.flatMap(file => /^agent\/docs\/([^/]+)$/.exec(file)?.[1] ?? [])
  t.strictSame(atTop.sort(), ['README.md', ...LOADED].sort())
})

t.test('a broken link is detected', async t => {
  const text =
    '# A `b`, c: d\n[x](#a-b-c-d) `[no](link)`\n```sh\n# no heading\n[no](link)\n```\n# 部署\n'
  t.strictSame(targetsIn(text), ['#a-b-c-d'])
  t.strictSame([...anchorsIn(text)], ['a-b-c-d', '部署'])
  t.match(problemOf('agent/docs/reference/http-api.md', 'nowhere.md'), /there is no/)
  t.match(problemOf('README.md', '#nowhere'), /no such heading/)
})

/** `keys/api/watches.ts` or `watches.ts` in backticks. */
const SOURCE_FILE = /`((?:[\w.-]+\/)*[\w-][\w.-]*\.tsx?)`/g
/** Files that the reader is told to write. */
const INVENTED = /(?:^|\/)(?:login|NAME)\.ts$/

t.test('every source file that a page or a comment names exists', async t => {
  const paths = files.map(file => `/${file}`)
  const missing = files
    .filter(file => /\.(?:md|tsx?|conf)$/.test(file))
    .flatMap(file => {
      const isPage = file.endsWith('.md')
      const prose = isPage ? [read(file)] : (read(file).match(/^\s*(?:\/?\*|\/\/|#).*$/gm) ?? [])
      return [...prose.join('\n').matchAll(SOURCE_FILE)]
        .map(([, name = '']) => name.replace(/^(?:\.\.?\/)+/, ''))
        .filter(name => !INVENTED.test(name) && !paths.some(path => path.endsWith(`/${name}`)))
        .map(name => `${file} names ${name}`)
    })
  t.strictSame(missing, [])
})
