// tier: rest

/**
 * What each command that waits for the gateways prints in each of their states, with its exit status and its duration.
 * The expected results are in results/. After an intended change, run this with RECORD=1, and read the difference.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { run, type Seen, speaker } from '../../../cli/harness.ts'
import { longTest } from '../../../tier.ts'
import { useFakeClock } from './fake-clock.ts'
import { MockAgent } from './mock-agent.ts'
import { CERTIFICATE_STATES, CONFIG_SYNC_STATES } from './other-states.ts'
import { STATES } from './states.ts'

type Respond = (seen: Seen) => Promise<object | undefined> | object | undefined

/** By the name of its file. */
const COMMANDS = {
  'deny-add': 'deny add 192.0.2.1',
  'deny-add-unchanged': 'deny add 192.0.2.99',
  'deny-add-group': 'deny add 192.0.2.1 --group eu --json',
  'deny-add-staged': 'deny add 192.0.2.1 --staged',
  'proxy-set': 'proxy set 10.0.0.0/24',
  'gateway-label': 'gateway label n2 region=eu',
  'pool-register': 'pool register shop 10.0.0.8:80 --once',
  'rules-check': 'rules check',
  'site-set': 'site set shop.example --reason test',
  'site-remove': 'site remove shop.example --yes',
  'site-remove-staged': 'site remove shop.example --yes --staged',
  apply: 'apply - --take-over --name shop',
  'rollout-promote': 'rollout promote --all',
  'rollout-abort': 'rollout abort',
}
/** The others share their waiting with these, and are left to the long tier. */
const IN_DEFAULT_TIER = ['deny-add', 'site-set', 'rollout-abort']
const { RECORD } = process.env
const APPLIED_FILE =
  'sites:\n  shop.example:\n    redirect: https://b.example\n    tls: off\n    group: eu\n'

t.setTimeout(300_000)
useFakeClock(t)

let respond: Respond = () => undefined
const agent = await speaker(t, (seen, answer) => {
  void Promise.resolve(respond(seen)).then(json => {
    if (json === undefined) answer(404, 'not found')
    else answer(200, JSON.stringify(json))
  })
})

async function resultOf(command: string): Promise<string> {
  const startedAt = performance.now()
  const args = ['-e', agent.name, ...command.split(' ')]
  const { code, stdout, stderr } = await run(args, { stdin: APPLIED_FILE })
  const lines = (prefix: string, text: string): string[] =>
    text.split('\n').flatMap(line => (line === '' ? [] : `${prefix} ${line}`))
  const head = `  exit ${code} after ${(performance.now() - startedAt) / 1000} s`
  return [head, ...lines('  out', stdout), ...lines('  err', stderr)].join('\n')
}

/** @param agents by state: makes the agent for one run */
async function check(
  t: Test,
  name: string,
  command: string,
  agents: Readonly<Record<string, () => Respond>>,
): Promise<void> {
  const statesByResult = new Map<string, string[]>()
  for (const [state, start] of Object.entries(agents)) {
    respond = start()
    const result = await resultOf(command)
    statesByResult.set(result, [...(statesByResult.get(result) ?? []), state])
  }
  const blocks = [...statesByResult].map(([result, states]) => [...states, result].join('\n'))
  const text = `${[`$ raft-nginx ${command}`, ...blocks].join('\n\n')}\n`
  const file = join(import.meta.dirname, 'results', `${name}.txt`)
  if (RECORD) writeFileSync(file, text)
  t.equal(text, readFileSync(file, 'utf8'), command)
}

const agents = Object.entries(STATES).map(([name, state]) => {
  const start = (): Respond => {
    const mock = new MockAgent(state)
    return seen => mock.respond(seen)
  }
  return [name, start] as const
})

for (const [name, command] of Object.entries(COMMANDS)) {
  const test = (t: Test) => check(t, name, command, Object.fromEntries(agents))
  if (IN_DEFAULT_TIER.includes(name)) t.test(name, test)
  else longTest(name, test)
}

t.test('--wait shortens or lengthens the wait for a gateway', async t => {
  for (const command of [COMMANDS['site-set'], COMMANDS.apply])
    for (const seconds of [10, 300]) {
      respond = Object.fromEntries(agents)['reload pending']()
      const result = await resultOf(`${command} --wait ${seconds}`)
      const waited = Number(/^ {2}exit 3 after ([\d.]+) s/.exec(result)?.[1])
      t.ok(Math.abs(waited - seconds) <= 3, `${command} --wait ${seconds}: ${waited} s`)
    }
})

t.test('cert-remove', t => check(t, 'cert-remove', 'cert remove shop.example', CERTIFICATE_STATES))

t.test('config-sync-rollback', t =>
  check(t, 'config-sync-rollback', 'config-sync rollback --wait', CONFIG_SYNC_STATES),
)
