// tier: long

/** A few generated changes on two real gateways. `npm run rollouts -- --only generated` is the long form. */
import t from 'tap'
import { allMutations } from '../../../../scripts/rollouts/generated/mutations.ts'
import { kindOf, resultText } from '../../../../scripts/rollouts/generated/score.ts'
import { Trial } from '../../../../scripts/rollouts/generated/trial.ts'
import { STAGE_SECONDS } from '../../../src/sites/model/stages/api-types.ts'

const TIMEOUT_MS = 900_000

const EXPECTED: Readonly<Record<string, string>> = {
  'set tls on a site': 'caught',
  'replace the alias by HTTPS': 'foreseen',
  'remove a site by HTTP': 'caught',
  'a release that breaks off a response with a length always': 'caught',
  'a release that responds with 404 for /checkout': 'caught',
  'remove an unused alias by HTTPS': 'passed',
  'set compress on a site': 'passed',
  'unset access.users on a site': 'passed',
}

t.setTimeout(TIMEOUT_MS)

t.test('stages agree with an independent client', { timeout: TIMEOUT_MS }, async t => {
  const options = { seed: 1, gateways: 2, rate: 20, batch: 8, stageSeconds: STAGE_SECONDS }
  const trial = await Trial.start(t, options)
  const found: Record<string, string> = {}
  const chosen = allMutations().filter(({ label }) => label in EXPECTED)
  await trial.run(chosen, result => {
    t.comment(resultText(result))
    found[result.label] = kindOf(result)
  })
  t.strictSame(found, EXPECTED)
})
