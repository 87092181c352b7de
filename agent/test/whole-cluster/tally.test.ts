import t from 'tap'
import { endingOf, Tally } from '../../../scripts/faults/tally.ts'

/** Runs `story` and returns the failures that were found. */
function of(story: (tally: Tally) => void): readonly string[] {
  const tally = new Tally()
  story(tally)
  return tally.violations
}

t.test('the status of an answer tells whether an increment happened', async t => {
  for (const [status, ending] of [
    [200, 'acknowledged'],
    [421, 'refused'],
    [429, 'refused'],
    [503, 'refused'],
    [504, 'unknown'],
    [502, 'unknown'],
    [0, 'unknown'],
    [500, 'strange'],
    [404, 'strange'],
    [422, 'strange'],
  ] as const) {
    t.equal(endingOf(status), ending, `${status}`)
  }
})

t.test('consistent answers are no failure', async t => {
  const tally = new Tally()
  const first = tally.begin()
  const lost = tally.begin()
  const second = tally.begin()
  const refused = tally.begin()
  tally.end(first, 200, 1)
  tally.end(lost, 504, null)
  tally.end(refused, 503, null)
  const read = tally.beginRead()
  tally.end(second, 200, 3)
  tally.read(read, 2)
  tally.endKey(tally.begin(), 'a', 4)
  tally.repeated('a', 4)
  tally.settle(4)
  t.strictSame(tally.violations, [])
  const { acknowledged, unknown, refused: refusals } = tally
  t.strictSame({ acknowledged, unknown, refusals }, { acknowledged: 3, unknown: 1, refusals: 1 })
})

t.test('every inconsistent answer is found', async t => {
  const told = (tally: Tally, number: number) => tally.end(tally.begin(), 200, number)
  const lies: Readonly<Record<string, (tally: Tally) => void>> = {
    'two increments returned 1': tally => {
      const first = tally.begin()
      const second = tally.begin()
      tally.end(first, 200, 1)
      tally.end(second, 200, 1)
    },
    'returned 1 after an earlier one had returned 2': tally => {
      const late = tally.begin()
      told(tally, 2)
      tally.end(late, 503, null)
      tally.begin()
      told(tally, 1)
    },
    'returned 2, but only 1 increments can have taken effect': tally => {
      tally.end(tally.begin(), 503, null)
      told(tally, 2)
    },
    'returned no number': tally => tally.end(tally.begin(), 200, null),
    'was answered 500': tally => tally.end(tally.begin(), 500, null),
    'returned 0 after a client had received 1': tally => {
      told(tally, 1)
      tally.read(tally.beginRead(), 0)
    },
    'returned 1, but only 0 increments can have taken effect': tally =>
      tally.read(tally.beginRead(), 1),
    'a read returned no number': tally => tally.read(tally.beginRead(), null),
    'returned 2, but 1 the first time': tally => {
      tally.endKey(tally.begin(), 'a', 1)
      tally.repeated('a', 2)
    },
    'count is 0, but 1 increments were acknowledged': tally => {
      told(tally, 1)
      tally.settle(0)
    },
    'count is 2, with only 1 acknowledged and 0 unknown increments': tally => {
      told(tally, 1)
      tally.settle(2)
    },
    'count is 1, but a client has received 2': tally => {
      tally.end(tally.begin(), 0, null)
      told(tally, 2)
      tally.settle(1)
    },
  }
  for (const [text, lie] of Object.entries(lies)) {
    t.ok(
      of(lie).some(violation => violation.includes(text)),
      `${text}: ${of(lie)}`,
    )
  }
})
