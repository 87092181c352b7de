/** Shows on real gateways that stages catch mistakes, and only mistakes: see `USAGE`. */
import { setTimeout as pause } from 'node:timers/promises'
import { type Rollout, STAGE_SECONDS } from '../agent/src/sites/model/stages/api-types.ts'
import type { Owner } from '../agent/test/whole-cluster/harness.ts'
import { parseLine, runProgram, whole } from './lib/command-line.ts'
import { resultText, scoreOf, shuffledMutations } from './rollouts/generated/score.ts'
import { type Result, Trial, type TrialOptions } from './rollouts/generated/trial.ts'
import { Noise } from './rollouts/noise.ts'
import { Scene, SITE } from './rollouts/scene.ts'

const USAGE = `Starts gateways under noisy load, and sends mistakes and harmless changes out in stages.

usage: npm run rollouts -- [--only mistakes|harmless] [--gateways N] [--rate R] [--changes N] [--stage-time S] [--seed S]
       npm run rollouts -- --only generated [--changes N] [--skip N] [--match TEXT] [--batch N] …

The mistakes are a wrong port, a redirect of everything, a ban of everybody, a limit far too low, and a server that fails
after a minute. Each is made twice, the second time with the leader killed. It must harm the visitors of one gateway at most,
and be gone without a person. No harmless change may be withdrawn.

Generated changes set and unset every option of a site, and give its backend each of a dozen behaviours. An independent client
decides which did harm. 95 % of those must stop at the first stage, total outages within 15 s, and 1 % of the others at most.

Options:
  --gateways N    5 to 7 (default 5); for generated changes from 2 (default 2)
  --rate R        requests a second at an average gateway; for generated changes, of each site at all gateways (default 20)
  --changes N     harmless or generated changes (default 100)
  --stage-time S  seconds of each stage of a harmless change (default 20) or a generated one (${STAGE_SECONDS}). The mistakes have ${STAGE_SECONDS}
  --seed S        of the noise, and of the order of generated changes (default 1)
  --skip N        leave out the first generated changes, to share them between runs
  --match TEXT    only generated changes whose description matches this regular expression
  --batch N       sites side by side (default 10). A host that cannot keep up with their requests spoils the result

Exit status: 0 all of that holds; 1 it does not; 2 bad usage.`

const LATE_SECONDS = 60
/** The traffic before the first change. */
const WARM_UP_MS = 40_000

/** The number of gateways that a mistake harms: that of the first stage, unless it was withdrawn before that stage. */
function expectedHarm(rollout: Pick<Rollout, 'gateways'> | undefined): number {
  return rollout?.gateways.length === 0 ? 0 : 1
}

async function mistakes(scene: Scene): Promise<boolean> {
  let holds = true
  for (const killsLeader of [false, true]) {
    for (const [name, line] of Object.entries(await scene.mistakes(LATE_SECONDS))) {
      const outcome = await scene.attempt(`${line} --staged`, killsLeader)
      const { ran, harmed, harmedRequests, harmSeconds, isGone } = outcome
      const rollout = await scene.newest()
      const isCaught = ran.code === 1 && harmed.length === expectedHarm(rollout) && isGone
      const harm = `${harmedRequests} requests in ${harmSeconds.toFixed(1)} s at ${harmed.join(', ') || 'no gateway'}`
      console.log(
        `${isCaught ? 'ok' : 'FAILED'}  ${name}${killsLeader ? ', leader killed' : ''}: ${harm}`,
      )
      console.log(`    ${isCaught ? rollout?.reason : ran.stderr}`)
      holds &&= isCaught
    }
  }
  return holds
}

async function harmless(scene: Scene, changes: number, seconds: number): Promise<boolean> {
  const lines = [
    (at: number) => `header set ${SITE}/* X-Release:${at}`,
    (at: number) => `redirect set ${SITE}/old/${at} /new`,
    (at: number) => `limit set generous --rate ${5_000 + at}/s`,
    (at: number) => `deny add 192.0.2.${at % 256} --reason change-${at}`,
    (at: number) => `site set ${SITE} --body-size ${10 + at}m`,
  ]
  const counts = { completed: 0, other: 0 }
  for (let at = 0; at < changes; at++) {
    const line = lines[at % lines.length]?.(at)
    let ran = await scene.cli(`${line} --stage-time ${seconds}`)
    // A short stage may lack requests at first.
    while (ran.code === 3) ran = await pause(1_000).then(() => scene.cli('rollout status'))
    counts[ran.code === 0 ? 'completed' : 'other']++
    if (ran.code !== 0) console.log(`FAILED  ${line}\n${ran.stdout}${ran.stderr}`)
    if (at % 10 === 9 || at === changes - 1)
      console.log(`${counts.completed} of ${at + 1} harmless changes are completed`)
  }
  return counts.other === 0
}

async function generated(
  owner: Owner,
  options: TrialOptions,
  {
    match,
    skip,
    changes,
  }: { readonly match: string; readonly skip: number; readonly changes: number },
): Promise<boolean> {
  const all = shuffledMutations(options.seed).filter(({ label }) => new RegExp(match).test(label))
  const chosen = all.slice(skip, skip + changes)
  console.log(`${chosen.length} of ${all.length} generated changes`)
  const results: Result[] = []
  const trial = await Trial.start(owner, options)
  await trial.run(chosen, result => {
    console.log(resultText(result))
    results.push(result)
  })
  const { holds, lines } = scoreOf(results)
  console.log(lines.join('\n'))
  return holds
}

async function main(): Promise<number> {
  const text = { type: 'string' } as const
  const options = {
    only: text,
    gateways: text,
    rate: text,
    changes: text,
    seed: text,
    skip: text,
    match: text,
    batch: text,
  }
  const { values } = parseLine({
    options: { ...options, 'stage-time': text, help: { type: 'boolean', short: 'h' } },
  })
  if (values.help) {
    console.log(USAGE)
    return 0
  }
  const number = (
    name: keyof typeof options | 'stage-time',
    usual: number,
    min: number,
    max: number,
  ) => whole(values[name], usual, { name: `--${name}`, min, max })
  const isGenerated = values.only === 'generated'
  const gateways = isGenerated ? number('gateways', 2, 2, 7) : number('gateways', 5, 5, 7)
  const seed = number('seed', 1, 0, 2 ** 31)
  const rate = number('rate', 20, 2, 1_000)
  const changes = number('changes', 100, 1, 1_000)
  const seconds = number('stage-time', isGenerated ? STAGE_SECONDS : 20, 1, 3_600)
  const ends: (() => unknown)[] = []
  const end = async (): Promise<void> => {
    for (const each of ends.splice(0).reverse()) await each()
  }
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => end().then(() => process.exit(1)))
  try {
    const owner = { teardown: (each: () => unknown) => ends.push(each) }
    if (isGenerated) {
      const trial = {
        seed,
        gateways,
        rate,
        batch: number('batch', 10, 1, 50),
        stageSeconds: seconds,
      }
      const choice = { match: values.match ?? '', skip: number('skip', 0, 0, 10_000), changes }
      return (await generated(owner, trial, choice)) ? 0 : 1
    }
    const noise = new Noise(seed, gateways, rate)
    const scene = await Scene.start(owner, { gateways, visits: () => noise.next() })
    await pause(WARM_UP_MS)
    const results = [
      values.only === 'harmless' || (await mistakes(scene)),
      values.only === 'mistakes' || (await harmless(scene, changes, seconds)),
    ]
    console.log(`${scene.requests} requests on ${gateways} gateways`)
    return results.includes(false) ? 1 : 0
  } finally {
    await end()
  }
}

process.exitCode = await runProgram('rollouts', main)
