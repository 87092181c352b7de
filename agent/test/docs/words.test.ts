/** Keeps the words that `agent/docs/reference/glossary.md` has replaced out of pages, help texts, messages and comments. */

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t from 'tap'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))

/** A word that stands alone: `--edge`, `edge.socket` and `/v1/structure/log` are released names. */
const words = (source: string): RegExp =>
  new RegExp(`(?<![\\w./#$-])(?:${source.replaceAll(' ', '\\s+')})(?![\\w/-]|\\.\\w)`, 'gi')

/** What to write → what it replaces. */
const RETIRED: Readonly<Record<string, RegExp>> = {
  down: words('(?:is|are|was|were|been|be|agents?) away'),
  'keepalive connection': words('kept connections?'),
  response: words(
    "(?:an|the|its|their|no|every|any|one|last|first|final|own|long|whole|\\w+'s) answer|(?:the|its|their|long|whole|\\w+'s) answers",
  ),
  CA: words('(?<!certificate\\s+)authorit(?:y|ies)'),
  fix: words('mend(?:s|ed|ing)?'),
  retention: words('memory of the past'),
  watermark: words('stamps?'),
  'config sync': words(
    'config(?:uration)? history|configuration from keys|structure (?:keys?|sync|history)',
  ),
  'trial push': words('canary push(?:es)?'),
  'preview, or count-only rule': words('dry runs?'),
  'read replica': words('edge members?'),
  edge: words('edge nodes?'),
  'fill socket': words('edge socket'),
  "nginx's memory": words('edge (?:caches?|memory|copy)'),
  'a cluster named prod': /-name edge\b|"cluster_name": "edge/g,
}

const COMMENT_OR_STRING =
  /\/\*[\s\S]*?\*\/|(?<![:\\])\/\/.*|'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\[\s\S])*`/g

const withoutCode = (text: string): string => text.replace(/`[^`\n]*`/g, '…')

/** The parts of a file that people read as sentences. */
function proseOf(file: string, text: string): readonly string[] {
  if (!/\.tsx?$/.test(file)) return [withoutCode(text).replace(/^\s*#/gm, '')]
  const parts = (text.match(COMMENT_OR_STRING) ?? []).map(part =>
    part.startsWith('/')
      ? withoutCode(part).replace(/\n\s*\*/g, '')
      : part.replace(/\$\{[^}]*\}/g, '…'),
  )
  const labels = file.endsWith('.tsx') ? (text.match(/(?<=[^=]>)[^<>{}=]+(?=[<{])/g) ?? []) : []
  return [...parts, ...labels].filter(part => /\s/.test(part))
}

function problemsIn(file: string, text: string): readonly string[] {
  const prose = proseOf(file, text).join('|')
  return Object.entries(RETIRED).flatMap(([instead, pattern]) =>
    (prose.match(pattern) ?? []).map(found => `${file}: "${found}": write "${instead}"`),
  )
}

/** Pages and the product's source. Tests and their data may quote old releases. */
function checkedFiles(): readonly string[] {
  const places = ['*.md', 'agent/src', 'agent/ui', 'njs/src', 'nginx', 'scripts', 'docker']
  return execFileSync('git', ['ls-files', '-co', '--exclude-standard', '--', ...places], {
    cwd: ROOT,
    encoding: 'utf8',
  })
    .split('\n')
    .filter(file => file !== '' && !/\/test\/|\.woff2$/.test(file) && existsSync(join(ROOT, file)))
}

t.test('pages, help texts and comments use the words of the glossary', async t => {
  const files = checkedFiles()
  t.ok(files.length > 300, `${files.length} files`)
  const problems = files.flatMap(file => problemsIn(file, readFileSync(join(ROOT, file), 'utf8')))
  t.strictSame(problems, [])
})

t.test('a retired word is found in a page, a comment, a message and a label', async t => {
  t.strictSame(problemsIn('a.md', 'While the agent is\naway.'), ['a.md: "is\naway": write "down"'])
  t.match(problemsIn('a.ts', '/**\n * Ends a canary\n * push. */'), [/trial push/])
  t.match(problemsIn('a.ts', "option('--x', 'make it a dry run')"), [/count-only/])
  t.match(problemsIn('a.tsx', '<p>Ask the authority.</p>'), [/"CA"/])
  t.match(problemsIn('a.conf', '# Uses kept\n# connections.'), [/keepalive/])
})

t.test('released names and identifiers are allowed', async t => {
  const page = 'Use `edges`, --dry-run or edge.socket for an edge read; a certificate authority.'
  t.strictSame(problemsIn('a.md', page), [])
  t.strictSame(problemsIn('a.ts', "const { edges, authority } = get('#stamp', 'edges')"), [])
})
