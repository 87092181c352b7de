/** `npm run pin-release [-- CHECKOUT]` writes the interface of a built checkout, by default this one, into a folder for its version. */

import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { withoutMemory } from '../nginx-program.ts'
import type { Owner } from '../whole-cluster/harness.ts'
import type { Facts } from './facts.ts'
import { readInterface } from './interface.ts'
import { loadProgram } from './program.ts'
import { printSiteFiles, SITE_FILES } from './site-files.ts'

const LINE_LENGTH = 160
/** Left out of the files, unless a field has such a name. */
const WORDING = ['description', 'summary', 'title', 'examples', 'x-examples', 'tags', 'info']

const root = realpathSync(process.argv[2] ?? ROOT)
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
const folder = join(import.meta.dirname, version)
if (existsSync(folder)) {
  process.stderr.write(`${version} is pinned already, and its files never change: ${folder}\n`)
  process.exit(1)
}
const whyNot = withoutMemory()
if (whyNot) {
  process.stderr.write(
    `pinning needs an nginx with njs 0.8 or later, which NGINX_PROGRAM can name: ${whyNot}\n`,
  )
  process.exit(1)
}

const endings: (() => unknown)[] = []
const owner: Owner = { teardown: end => endings.unshift(end) }
try {
  const { parts } = await readInterface(owner, root)
  const siteFiles = await printSiteFiles(owner, await loadProgram(root))
  mkdirSync(join(folder, SITE_FILES), { recursive: true })
  for (const [name, text] of siteFiles)
    writeFileSync(join(folder, SITE_FILES, `${name}.conf`), text)
  const nginx = publicOf(parts.nginx, [...siteFiles.values()])
  for (const [name, part] of Object.entries({ ...parts, nginx })) {
    const hasWording = ['openapi', 'settings', 'rules', 'apply'].includes(name)
    const text = format(hasWording ? withoutWording(part) : part, '')
    if (text !== '{}') writeFileSync(join(folder, `${name}.json`), `${text}\n`)
  }
  process.stdout.write(`pinned ${version} in ${folder}\n`)
} finally {
  for (const end of endings) await end()
}

/** Without the variables that no page of the manual, example or printed site names. */
function publicOf(nginx: Facts, siteFiles: readonly string[]): Facts {
  const pages = ['agent/docs', 'nginx/examples'].flatMap(one =>
    readdirSync(join(root, one), { recursive: true, encoding: 'utf8' })
      .filter(name => /\.(?:md|conf|js)$/.test(name))
      .map(name => readFileSync(join(root, one, name), 'utf8')),
  )
  const named = new Set([...pages, ...siteFiles].join('\n').match(/\$raft_\w+/g))
  const isPublic = (word: string) => !word.startsWith('$') || named.has(word)
  const kept = Object.entries(nginx).filter(([name]) => isPublic(name))
  return Object.fromEntries(kept.map(([name, words]) => [name, words.filter(isPublic)]))
}

function withoutWording(value: unknown, parent = ''): unknown {
  if (Array.isArray(value)) return value.map(item => withoutWording(item))
  if (typeof value !== 'object' || value === null || parent === 'default') return value
  const isFields = parent === 'properties'
  const kept = Object.entries(value).filter(([name]) => isFields || !WORDING.includes(name))
  return Object.fromEntries(
    kept.map(([name, field]) => [name, withoutWording(field, isFields ? '' : name)]),
  )
}

/** JSON with each short value on one line. */
function format(value: unknown, indent: string): string {
  const line = JSON.stringify(value)
  if (line.length <= LINE_LENGTH || typeof value !== 'object' || value === null) return line
  const isList = Array.isArray(value)
  const lines = Object.entries(value).map(
    ([name, field]) =>
      `${indent} ${isList ? '' : `${JSON.stringify(name)}: `}${format(field, `${indent} `)}`,
  )
  return `${isList ? '[' : '{'}\n${lines.join(',\n')}\n${indent}${isList ? ']' : '}'}`
}
