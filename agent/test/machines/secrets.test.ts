/** The file of `--env-file`, and the masking of its values. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { inspect } from 'node:util'
import t from 'tap'
import { readEnvFile } from '../../src/machines/cli/env-file.ts'
import { maskOf } from '../../src/machines/process/secrets.ts'

const file = join(t.testdir(), '.env')

function read(content: string | Buffer) {
  writeFileSync(file, content)
  return readEnvFile(file)
}

t.test('values', async t => {
  for (const [line, A] of [
    ['  export A = two words \t', 'two words'],
    ['A=', ''],
    ['A= # none', ''],
    ['A=#fff', '#fff'],
    ['A=p#ss== # comment', 'p#ss=='],
    ['A={"a": "$B"}', '{"a": "$B"}'],
    ["A=' a # \\n\nb' # comment", ' a # \\n\nb'],
    ['A=`"\'`', '"\''],
    ['A="a\\n\\"\\\\n\\$\\d"', 'a\n"\\n$\\d'],
    ['A=""', ''],
    ['A=old\nA=new', 'new'],
  ])
    t.strictSame(await read(`# top\n\n${line}\nB=2`), { A, B: '2' }, JSON.stringify(line))
})

t.test('files as editors save them', async t => {
  const text = 'A="ü\nb"\nB=2\n'
  for (const saved of [
    `\ufeff${text}`,
    text.replaceAll('\n', '\r\n'),
    text.replaceAll('\n', '\r'),
    text.replaceAll('=', '\u00a0=\u00a0'),
    Buffer.from(`\ufeff${text}`, 'utf16le'),
  ])
    t.strictSame(await read(saved), { A: 'ü\nb', B: '2' })
})

t.test('a mistake is named without its text', async t => {
  for (const [content, expected] of [
    ['A="1\n2"\nhunter2', /line 3 is not NAME=VALUE/],
    ['A: hunter2', /line 1 is not/],
    ['A-B=hunter2', /line 1 is not/],
    ['__proto__=hunter2', /line 1 is not/],
    ['\nA="hunter2\nB="2"', /line 2 has no closing quote/],
    ['A=“hunter2”', /typographic/],
    [Buffer.from('A=hunter2ü\n', 'latin1'), /save the file as UTF-8/],
    ['# hunter2', /no variables/],
    [`A="${'hunter2'.repeat(35_000)}"`, /exceed 32 KiB/],
    ['hunter2'.repeat(40_000), /larger than 256/],
  ] as const) {
    const message = await read(content).catch(error => error.message)
    t.match(message, expected)
    t.notMatch(message, /hunter2/)
  }
})

t.test('a value is masked as it is usually printed', async t => {
  const env = { A: 'hunter2', B: 'hunter2 "a\\b" & tail', C: `${'k'.repeat(80)}\nkkkkkk`, D: '80' }
  const mask = maskOf(env)
  t.equal(mask(`${env.A}, ${env.B}, ${env.D}`), '[secret], [secret], 80')
  for (const text of [inspect(env), JSON.stringify(env), String(new URLSearchParams(env))])
    t.notMatch(mask(text), /hunter|tail|kk/)
})
