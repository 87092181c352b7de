import { Readable } from 'node:stream'
import t from 'tap'
import { createRecoveryKey } from '../../src/backup/archive/archive.ts'
import { readRecoveryKeys } from '../../src/backup/recovery/key-input.ts'
import type { Context } from '../../src/cli/context.ts'

const { secret, recipient } = await createRecoveryKey()

function read(content: string | Buffer, { isTTY = false, file = '-' } = {}) {
  const stdin = Object.assign(Readable.from([Buffer.from(content)]), { isTTY })
  return readRecoveryKeys({ stdin, stderr: { write: () => {} } } as unknown as Context, file)
}

t.test('a recovery key is read as people save it', async t => {
  const forms = {
    'with comments and CRLF': `# public key: ${recipient}\r\n${secret}\r\nkeep it safe\r\n`,
    'UTF-16': Buffer.from(`\ufeff${secret}\r\n`, 'utf16le'),
    'in a variable': `KEY="${secret.toLowerCase()}"`,
    'from a mail': `> ${secret.slice(0, 40)}\n> ${secret.slice(40)}\n`,
    'from paper': secret.replace(/(?<=-1.*).{4}/g, '$& '),
  }
  for (const [name, text] of Object.entries(forms)) t.strictSame(await read(text), [secret], name)
  t.strictSame(await read(`# prod\r${secret}\r`, { isTTY: true }), [secret], 'pasted')
})

t.test('every whole key of a file counts', async t => {
  const { secret: newer } = await createRecoveryKey()
  t.strictSame(await read(`${secret}\nAGE-SECRET-KEY-1CUT\n${newer}\n`), [secret, newer])
})

t.test('a wrong key is named, but not shown', async t => {
  await t.rejects(read(secret.slice(0, -1)), { message: /^[^A-Z]*incomplete or mistyped[^A-Z]*$/ })
  await t.rejects(read(recipient), /only the public key/)
  await t.rejects(read('', { file: secret }), { message: /^--recovery-key takes a file[^1]*$/ })
  await t.rejects(read('', { file: '/dev/zero' }), /at most 64 KiB/)
})
