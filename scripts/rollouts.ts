/** Shows on real gateways that stages catch mistakes, and only mistakes: see `USAGE`. */
import { setTimeout as pause } from 'node:timers/promises'
import { STAGE_SECONDS } from '../agent/src/model/rollouts/api-types.ts'
import { parseLine, runProgram, whole } from './lib/command-line.ts'
import { Noise } from './rollouts/noise.ts'
import { Scene, SITE } from './rollouts/scene.ts'

const USAGE = `Starts gateways under noisy load, and sends mistakes and harmless changes out in stages.

usage: npm run rollouts -- [--only mistakes|harmless] [--gateways N] [--rate R] [--changes N] [--stage-time S] [--seed S]

The mistakes are a wrong port, a redirect of everything, a ban of everybody, a limit far too low, and a server that fails
after a minute. Each is made twice, the second time with the leader killed. It must harm the visitors of one gateway only,
and be gone without a person. No harmless change may be withdrawn.

Options:
  --gateways N    5 to 7 (default 5)
  --rate R        requests a second at an average gateway (default 20)
  --changes N     harmless changes (default 100)
  --stage-time S  seconds of each stage of a harmless change (default 20). The mistakes have the cluster's ${STAGE_SECONDS}
  --seed S        of the noise (default 1)

Exit status: 0 all of that holds; 1 it does not; 2 bad usage.`

const LATE_SECONDS = 60
/** The traffic before the first change. */
const WARM_UP_MS = 40_000

async function mistakes(scene: Scene): Promise<boolean> {
  let holds = true
  for (const killsLeader of [false, true]) {
    for (const [name, line] of Object.entries(await scene.mistakes(LATE_SECONDS))) {
      const outcome = await scene.attempt(`${line} --staged`, killsLeader)
      const { ran, harmed, harmedRequests, harmSeconds, isGone } = outcome
      const isCaught = ran.code === 1 && harmed.length === 1 && isGone
      const harm = `${harmedRequests} requests in ${harmSeconds.toFixed(1)} s at ${harmed.join(', ') || 'no gateway'}`
      console.log(
        `${isCaught ? 'ok' : 'FAILED'}  ${name}${killsLeader ? ', leader killed' : ''}: ${harm}`,
      )
      console.log(`    ${isCaught ? (await scene.newest())?.reason : ran.stderr}`)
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

async function main(): Promise<number> {
  const text = { type: 'string' } as const
  const options = { only: text, gateways: text, rate: text, changes: text, seed: text }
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
  const gateways = number('gateways', 5, 5, 7)
  const noise = new Noise(number('seed', 1, 0, 2 ** 31), gateways, number('rate', 20, 2, 1_000))
  const changes = number('changes', 100, 1, 1_000)
  const seconds = number('stage-time', 20, 1, 3_600)
  const ends: (() => unknown)[] = []
  const end = async (): Promise<void> => {
    for (const each of ends.splice(0).reverse()) await each()
  }
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => end().then(() => process.exit(1)))
  try {
    const owner = { teardown: (each: () => unknown) => ends.push(each) }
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
