// tier: rest
// runs: own-process

import t from 'tap'
import { momentText, parseMoment } from '../../../src/types/moment.ts'

Object.assign(process.env, { TZ: 'Europe/Berlin' })
/** 00:30 on the day after summer time has begun */
const NOW = Date.parse('2026-03-29T22:30:00Z')

t.test('times as people type them', async t => {
  const expected = {
    '0:05': '2026-03-29T22:05:00Z',
    'today 00:05:09': '2026-03-29T22:05:09Z',
    'Yesterday  14:05': '2026-03-29T12:05:00Z',
    'yesterday 1:05am': '2026-03-29T00:05:00Z',
    'yesterday 2:05 pm': '2026-03-29T12:05:00Z',
    yesterday: '2026-03-28T23:00:00Z',
    '14:05 UTC': '2026-03-29T14:05:00Z',
    '2h ago': '2026-03-29T20:30:00Z',
    '1h30m': '2026-03-29T21:00:00Z',
    '90 minutes ago': '2026-03-29T21:00:00Z',
    '1 day 2 hours ago': '2026-03-28T20:30:00Z',
    '2026-01-02 14:05': '2026-01-02T13:05:00Z',
    '2026-01-02T14:05:06.789012Z': '2026-01-02T14:05:06.789Z',
    '2026-01-02T14:05:00-0500': '2026-01-02T19:05:00Z',
    [momentText(NOW)]: '2026-03-29T22:30:00Z',
  }
  for (const [text, iso] of Object.entries(expected))
    t.equal(parseMoment(text, NOW), Date.parse(iso), text)
})

t.test('what is not a time, or has not come yet, is refused', async t => {
  for (const text of ['', '412', '25:00', '14:5', '2026-02-30', '2 moons ago', 'ago', 'utc'])
    t.throws(() => parseMoment(text, NOW), /is not a time/, text)
  t.throws(() => parseMoment('14:05', NOW), /future.*00:30:00; did you mean "yesterday 14:05"/)
})
