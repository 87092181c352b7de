/** Checks that each Chinese page has the same commands, messages and names as its English page. */

import { readdirSync, readFileSync } from 'node:fs'
import t from 'tap'

const ROOT = new URL('../../../', import.meta.url)

/** Code blocks with a language, with their output but without other comments. Blocks without one are diagrams, whose labels are translated. */
function commandsIn(page: string): readonly string[] {
  return [...page.matchAll(/^ *```\w+\n([\s\S]*?)^ *```$/gm)].flatMap(([, code = '']) =>
    code.replace(/(^|[ \t]+)# (?!=> ).*$/gm, '').split('\n'),
  )
}

/** Code within sentences and tables. Its order may differ between languages. */
function namesIn(page: string): readonly string[] {
  const prose = page.replace(/^ *```[\s\S]*?^ *```$/gm, '')
  return [...new Set(prose.match(/`[^`]+`/g))].sort()
}

const translations = [
  'README.zh-CN.md',
  ...readdirSync(new URL('agent/docs/', ROOT), { recursive: true, encoding: 'utf8' })
    .filter(file => file.endsWith('.zh-CN.md'))
    .map(file => `agent/docs/${file}`),
]

t.ok(translations.length > 1)
for (const translation of translations) {
  const original = translation.replace('.zh-CN', '')
  t.test(`${translation} has the code of ${original}`, async t => {
    const [chinese, english] = [translation, original].map(file =>
      readFileSync(new URL(file, ROOT), 'utf8'),
    ) as [string, string]
    t.ok(commandsIn(english).length > 0)
    t.strictSame(commandsIn(chinese), commandsIn(english))
    t.strictSame(namesIn(chinese), namesIn(english))
    t.ok(english.includes('[简体中文]('), 'the English page links to the translation')
  })
}
