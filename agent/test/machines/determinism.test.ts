/** The values that a command gets from clocks and random sources. Stored batches depend on them, so they never change. */
import t from 'tap'
import { evaluate } from './evaluate.ts'

const TIME = Date.UTC(2026, 2, 1, 14, 5, 0, 250)
/** The random values follow from the output of `openssl enc -aes-256-ctr` for zeros, with the seed's SHA-256 as the key. */
const VALUES: Readonly<Record<string, unknown>> = {
  'Date.now()': TIME,
  '+new Date()': TIME,
  '+new (class extends Date {})()': TIME,
  '+new (new Date(0).constructor)()': TIME,
  'Date()': 'Sun Mar 01 2026 14:05:00 GMT+0000 (Coordinated Universal Time)',
  'new Intl.DateTimeFormat().format()': '3/1/2026',
  'new Intl.DateTimeFormat().formatToParts().at(-1).value': '2026',
  'performance.timeOrigin + performance.now()': TIME,
  'process.hrtime(process.hrtime())': [0, 0],
  'String(process.hrtime.bigint())': `${TIME}000000`,
  'process.uptime()': TIME / 1000,
  'Math.random()': 0.06306311749453852,
  'crypto.randomUUID()': '1024e03e-f167-4193-b396-22137b645616',
  'nodeCrypto.randomUUID()': '1024e03e-f167-4193-b396-22137b645616',
  '[nodeCrypto.randomUUIDv7(), Math.random()]': [
    '019ca9b7-7bda-79aa-8e8a-a42b6c9c641b',
    0.06306311749453852,
  ],
  'hex(crypto.getRandomValues(new Uint32Array(2)))': '1024e03ef1672193',
  'hex(nodeCrypto.getRandomValues(new Uint8Array(8)))': '1024e03ef1672193',
  'hex(randomBytes(8))': '1024e03ef1672193',
  'hex(nodeCrypto.randomFillSync(new Uint16Array(6), 1, 4))': '00001024e03ef16721930000',
  'hex(randomBytes(3000).subarray(-4))': '9f2cf62a',
  '[nodeCrypto.randomInt(1000), nodeCrypto.randomInt(-5, 5)]': [63, 4],
}

function values(): Record<string, readonly [inside: unknown, outside: unknown]> {
  const rows = Object.keys(VALUES).map(
    code => `${JSON.stringify(code)}: [atMoment(moment, () => ${code}), ${code}]`,
  )
  const contents = `import nodeCrypto, { randomBytes } from 'node:crypto'
import { atMoment, replaceClocksAndRandomness } from './determinism.ts'
// Node.js has it from version 24.16 on.
nodeCrypto.randomUUIDv7 ??= nodeCrypto.randomUUID
replaceClocksAndRandomness()
const moment = { timeMs: ${TIME}, seed: Buffer.from('seed') }
const hex = view => Buffer.from(view.buffer, view.byteOffset, view.byteLength).toString('hex')
console.log(JSON.stringify({ ${rows.join()} }))`
  return evaluate(contents)
}

t.test('inside a command each source follows from the moment, and outside it is real', async t => {
  for (const [code, [inside, outside]] of Object.entries(values())) {
    t.strictSame(inside, VALUES[code], code)
    if (!/Intl|hrtime\(p/.test(code)) t.strictNotSame(outside, inside, `${code}, outside`)
  }
})
