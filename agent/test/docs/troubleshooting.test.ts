/** Checks that the error messages in `agent/docs/topics/troubleshooting.md` are those of the source code. */

import { readdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import t from 'tap'

/** Texts of SQLite, and error codes of the operating system. */
const FOREIGN = ['database disk image is malformed', 'EADDRINUSE']

/** All source code, without the joints of strings that are written in several parts. */
function sourceCode(): string {
  const texts = ['agent/src', 'njs/src', 'nginx'].flatMap(name => {
    const directory = fileURLToPath(new URL(`../../../${name}`, import.meta.url))
    const files = readdirSync(directory, { recursive: true, withFileTypes: true })
    return files
      .filter(file => file.isFile())
      .map(file => readFileSync(`${file.parentPath}/${file.name}`, 'utf8'))
  })
  return texts
    .join('\n')
    .replace(/['`] \+\n\s*['`]/g, '')
    .replaceAll('\\`', '`')
}

/** The code in the first column of the tables that begin with `| message |`, `| reason |`, `| response |` or `| error |`. */
function messagesIn(page: string): readonly string[] {
  const tables = page.matchAll(
    /^\| (?:message|reason|response|error) \|.*\n\| ---.*\n((?:\|.*\n)+)/gm,
  )
  return [...tables].flatMap(([, rows = '']) =>
    rows.split('\n').flatMap(row => {
      const [, cell = ''] = row.split('|')
      return [...cell.matchAll(/`([^`]+)`/g)].map(([, message = '']) => message)
    }),
  )
}

for (const name of ['troubleshooting.md', 'backup-and-restore.md']) {
  t.test(`every message in ${name} exists`, async t => {
    const source = sourceCode()
    const messages = messagesIn(
      readFileSync(new URL(`../../docs/topics/${name}`, import.meta.url), 'utf8'),
    )
    t.ok(messages.length >= 3, `${messages.length} messages`)
    // `…` stands for a value that the program inserts.
    const isKnown = (message: string) => message.split('…').every(part => source.includes(part))
    const unknown = messages.filter(message => !(FOREIGN.includes(message) || isKnown(message)))
    t.strictSame(unknown, [])
  })
}
