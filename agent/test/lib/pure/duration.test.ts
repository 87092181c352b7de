import t from 'tap'
import { parseDuration } from '../../../src/lib/pure/duration.ts'

t.test('durations have the notation of Go', async t => {
  const table = {
    '10s': 10_000,
    '1m30s': 90_000,
    '1.5h': 5_400_000,
    '500ms': 500,
    '0': 0,
    '2us': 2e-3,
    '2\u00b5s': 2e-3,
    '2\u03bcs': 2e-3,
    '+15s': 15_000,
    '-1m1s': -61_000,
    '-0s': 0,
    '.5s': 500,
    '1.s': 1_000,
    '9.98765420913696324s': 9_987.654209136963,
  }
  for (const [text, ms] of Object.entries(table)) t.equal(parseDuration(text), ms, text)
  for (const bad of [
    '',
    '10',
    's',
    '.s',
    '--1s',
    '1s-1s',
    '1 s',
    '1d',
    '1s ',
    'Infinitys',
    '1e3s',
  ]) {
    t.equal(parseDuration(bad), null, bad)
  }
})
