/** The commands, against a stand-in for the agent. */
import { join } from 'node:path'
import t, { type Test } from 'tap'
import type { Deployed, MachineList } from '../../src/types/machines.ts'
import { run, type Seen, speaker } from '../cli/harness.ts'

type Machine = MachineList['machines'][number]

const file = join(t.testdir({ 'seats.ts': 'export default 1' }), 'seats.ts')
const DEPLOYED: Deployed = {
  name: 'seats',
  version: 2,
  isChanged: true,
  stateBytes: 2048,
  samples: 1,
  warnings: [],
}
const ERROR = { time: 0, part: 'restore', message: 'boom', at: 'seats.ts:7', count: 1 }

function listOf(changes: Partial<Machine> = {}, silent: string[] = []): MachineList {
  const machine: Machine = {
    name: 'seats',
    version: 2,
    file: 'seats.ts',
    hash: 'ab',
    deployedAt: 0,
    commands: 1200,
    commandsPerSecond: 2.5,
    stateBytes: 2048,
    stateBytesMax: 64 * 2 ** 20,
    nodes: [{ nodes: ['a', 'b'], version: 2, state: 'running' }],
    problems: [],
    errorCount: 0,
    errors: [],
    lines: [],
    ...changes,
  }
  return { machines: [machine], silent }
}

/** @param lists what it lists, one after the other; the last one stays */
async function agent(t: Test, ...lists: MachineList[]) {
  const { name, seen } = await speaker(t, ({ line }, answer) => {
    if (!line.startsWith('GET')) return answer(200, JSON.stringify(DEPLOYED))
    answer(200, JSON.stringify(lists.length > 1 ? lists.shift() : lists[0]))
  })
  return {
    machine: (args: readonly string[], given?: Parameters<typeof run>[1]) =>
      run(['-e', name, 'machine', ...args], given),
    writes: (): Seen[] => seen.filter(({ line }) => !line.startsWith('GET')),
  }
}

t.test('deploy ends when the nodes run the new version', async t => {
  const old = listOf({ nodes: [{ nodes: ['a'], version: 1, state: 'down' }] })
  const starting = listOf({ nodes: [{ nodes: ['a'], version: 2, state: 'starting' }] })
  const none = { machines: [], silent: [] }
  const { machine, writes } = await agent(t, none, none, old, starting, listOf())
  t.strictSame(await machine(['deploy', file, '--max-state', '9', '--replay', '-m', 'why']), {
    code: 0,
    stdout: `deployed seats.ts as version 2 of seats; it takes over 2 KiB of state; tried with 1 sample
runs on 2 nodes, at /fsm/seats/
`,
    stderr: '',
  })
  const [sent] = writes()
  const { bundle: _, ...fields } = JSON.parse(sent?.body ?? '')
  t.strictSame(fields, { file: 'seats.ts', maxStateMib: 9, replay: true })
  t.ok(Object.values(sent?.headers ?? {}).includes('why'), 'with the reason')
})

t.test('deploy warns of nodes that are silent or have not agreed', async t => {
  const nodes: Machine['nodes'] = [
    { nodes: ['a'], version: 2, state: 'running' },
    { nodes: ['b'], version: 0, state: 'not-allowed' },
  ]
  const { machine } = await agent(t, listOf({ nodes }, ['c']))
  const { code, stdout, stderr } = await machine(['deploy', file])
  t.equal(code, 0)
  t.match(stdout, 'runs on 1 node,')
  t.match(stderr, /^warning: c: no response.*\nwarning: b: .*host refresh --allow-machines\n$/)
  t.equal(JSON.parse((await machine(['deploy', file, '--json'])).stdout).warnings.length, 2)
})

t.test("deploy fails with a node's error", async t => {
  const nodes: Machine['nodes'] = [
    { nodes: ['a'], version: 2, state: 'differs' },
    { nodes: ['b'], version: 2, state: 'down' },
  ]
  const { machine } = await agent(t, listOf({ nodes, errors: [{ ...ERROR, nodes: ['b'] }] }))
  t.strictSame(await machine(['deploy', file]), {
    code: 3,
    stdout: '',
    stderr: `raft-nginx: version 2 of seats is stored, but does not run on all nodes:
a: its state differs from the stored results
b: its process is down
  restore at seats.ts:7: boom
`,
  })
})

t.test('previews and bad input change nothing', async t => {
  const { machine, writes } = await agent(t, listOf())
  for (const options of [
    ['--max-state', '0'],
    ['--max-state', '2049'],
  ])
    t.equal((await machine(['deploy', file, ...options])).code, 2, options.join(' '))
  t.equal((await machine(['deploy', `${file}x`])).code, 1)
  t.match(await machine(['remove', 'saets']), { code: 1, stderr: 'saets; deployed: seats' })
  t.match((await machine(['remove', 'seats', '--preview'])).stdout, /^would remove .* seats/)
  t.strictSame(writes(), [])
  for (const flag of ['--preview', '--dry-run'])
    t.match((await machine(['deploy', file, flag])).stdout, /^would deploy .*\npreview: nothing/)
  t.strictSame(
    writes().map(({ body }) => JSON.parse(body).dryRun),
    [true, true],
  )
})

t.test('remove asks first, and a script needs --yes', async t => {
  const { machine, writes } = await agent(t, listOf())
  const refused = await machine(['remove', 'seats'], { terminal: true, stdin: 'n\n' })
  t.match(refused, { code: 1, stderr: /is deleted on all nodes.*\[y\/N\]/s })
  t.match(await machine(['remove', 'seats']), { code: 1, stderr: 'add --yes' }, 'a script')
  t.strictSame(writes(), [])
  t.equal((await machine(['remove', 'seats'], { terminal: true, stdin: 'y\n' })).code, 0)
  t.equal((await machine(['remove', 'seats', '--yes'], { terminal: true })).code, 0)
  t.equal(writes().at(1)?.line, 'DELETE /v1/cluster/machines/seats?force=true')
})

t.test("show has the facts, and users' text stays text", async t => {
  const changes = {
    problems: [{ name: 'size', risk: 'It is large.', remedy: 'Shrink it.', nodes: ['a'] }],
    errorCount: 3,
    errors: [{ ...ERROR, count: 3, nodes: ['a'] }],
    lines: [{ time: 1000, text: '\x1b[2Jone\rtwo\n  nodes     forged', nodes: ['b'] }],
  }
  const { machine } = await agent(t, listOf(changes, ['c']))
  t.equal(
    (await machine(['show'])).stdout,
    String.raw`seats  /fsm/seats/
  version   2, from seats.ts, deployed 1970-01-01T00:00:00Z
  commands  1,200, now 2.5 a second
  size      2 KiB of 64 MiB
  nodes     a, b: running
            c: no response
  problems  a: It is large.
              Shrink it.
  errors    3
            1970-01-01T00:00:00Z  a, 3 times  restore at seats.ts:7: boom
  console   1970-01-01T00:00:01Z  b  \u001b[2Jone\u000dtwo
              |   nodes     forged
`,
  )
  const { stdout } = await machine(['show', 'seats', '--json'])
  t.strictSame(JSON.parse(stdout), listOf(changes, ['c']))
})

t.test('a cluster that cannot have them says why', async t => {
  const stderr = /only be deployed to a cluster with keys/
  const { name } = await speaker(t, (_seen, answer) => answer(501, '{"detail":"no"}'))
  for (const args of [['deploy', file], ['show'], ['remove', 'seats']])
    t.match(await run(['-e', name, 'machine', ...args]), { code: 1, stderr }, args[0])
})
