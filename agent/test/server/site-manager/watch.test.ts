import t from 'tap'
import { SiteManagerWatch, STEADY_MS } from '../../../src/server/site-manager/watch.ts'

/** The steps: a number lets time pass, the others happen to the site manager. Then whether it is hopeless, and whether it may lead. */
const HISTORIES = [
  ['it is starting', [], false, false],
  ['it runs', ['running'], false, true],
  ['it stalls', ['running', 'stalled'], false, false],
  ['one failure', ['running', 'fails'], false, false],
  ['it has just come back', ['fails', 'running'], false, false],
  ['it has recovered', ['fails', 'running', STEADY_MS], false, true],
  ['three failures in a row', ['fails', 'fails', 'fails'], true, false],
  [
    'with short runs between',
    ['fails', 'running', 1_000, 'fails', 'running', 'fails'],
    true,
    false,
  ],
  ['with a long run between', ['fails', 'fails', 'running', STEADY_MS, 'fails'], false, false],
  ['one hang', ['running', STEADY_MS, 'stalled', 'hangs'], false, false],
  ['two hangs', ['stalled', 'hangs', 'running', 'stalled', 30_000, 'hangs'], true, false],
  ['it runs since it does not lead', ['fails', 'hands over', 'running', 600_000], false, false],
  ['the same, an hour later', ['fails', 'hands over', 'running', 3_600_000], false, true],
  [
    'it has failed as a follower too',
    ['hands over', 11_000, 'fails', 'running', STEADY_MS],
    false,
    true,
  ],
] as const

for (const [name, steps, isHopeless, mayLead] of HISTORIES) {
  t.test(name, async t => {
    let now = 0
    const watch = new SiteManagerWatch({ now: () => now, wallMs: () => now })
    for (const step of steps) {
      if (typeof step === 'number') now += step
      else if (step === 'hands over') watch.noteHandover()
      else if (step === 'running' || step === 'stalled') watch.enter(step)
      else watch.noteFailure(step, { hasHung: step === 'hangs' })
    }
    t.strictSame([watch.isHopeless, watch.state().mayLead], [isHopeless, mayLead])
  })
}

t.test('each further start comes later, up to 5 s', async t => {
  const watch = new SiteManagerWatch({ now: () => 0, wallMs: () => 0 })
  const waits = Array.from({ length: 5 }, () => watch.noteFailure('', { hasHung: false }))
  t.strictSame(waits, [100, 1_000, 2_000, 5_000, 5_000])
})
