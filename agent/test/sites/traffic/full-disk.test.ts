// tier: rest

import t from 'tap'
import { FullDisk } from '../../../src/sites/traffic/health/full-disk.ts'
import { line, START, talliesOf } from './lines.ts'

const REFUSED = line({ site: 'shop.example', status: '503', limitConn: 'REJECTED2026-01-31' })

for (const [space, failing] of [
  ['enough', []],
  ['short', ['shop.example']],
  ['full', ['shop.example']],
] as const) {
  t.test(`uploads are refused before the compiler reports "${space}"`, async t => {
    const disk = new FullDisk()
    for (const { sites } of talliesOf([REFUSED, REFUSED, REFUSED]))
      for (const [site, tally] of sites) disk.add(site, START, tally, false)
    t.strictSame(disk.failing(START, null), [], 'the cause is not known yet')
    t.strictSame(disk.failing(START + 5, space), failing)
  })
}
