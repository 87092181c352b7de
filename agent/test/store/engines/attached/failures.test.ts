import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { outcomeProblem } from '../../../../src/platform/http/reply.ts'
import { encodeConfiguration } from '../../../../src/raft/codec.ts'
import { initialConfiguration } from '../../../../src/raft/configuration.ts'
import { COMMAND_FAILED } from '../../../../src/sdk/engine/state-machine.ts'
import type { MemoryMachine } from '../../../../src/sdk/machine/contract/api.ts'
import { withDigest } from '../../../../src/store/engines/attached/code-record.ts'
import { MemoryMachineAdapter } from '../../../../src/store/engines/attached/memory-machine-adapter.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'

const FAILED = { kind: 'rejected', code: COMMAND_FAILED } as const
const COMMAND = Buffer.from('a')
const MEMBER = { id: IDENTITY.nodeId, address: 'a:8185', raftBind: 'a:8186', gateway: null }
const atLevel = (featureLevel: number): Uint8Array =>
  encodeConfiguration({ ...initialConfiguration([MEMBER]), featureLevel })

function raise(error: unknown): never {
  throw error
}

/** Counts its commands, and then runs `bug`. Entry 1 has set the feature level. */
async function counter(
  level: number,
  { apply: bug, ...own }: Partial<MemoryMachine>,
  directory: string | null = null,
): Promise<MemoryMachineAdapter> {
  let count = 0
  const author: MemoryMachine = {
    name: 'counter',
    apply(command, context) {
      count++
      return bug?.(command, context)
    },
    query: () => Uint8Array.of(count),
    snapshot: () => Uint8Array.of(count),
    restore() {},
    ...own,
  }
  const machine = new MemoryMachineAdapter(author, { directory })
  await machine.open(IDENTITY)
  machine.apply([entry(1, 1, null)], atLevel(level))
  return machine
}

const overflow = (): number => overflow() + 1
const BUGS: Record<string, (...args: Parameters<MemoryMachine['apply']>) => unknown> = {
  'an error': () => raise(new Error('the bug')),
  'a thrown null': () => raise(null),
  'a stack overflow': overflow,
  'a string as result': () => 'text',
  'an async apply': async () => COMMAND,
  'a code in lower case': (_, { reject }) => reject(COMMAND_FAILED),
  'a number as code': (_, { reject }) => reject(404 as never),
}

t.test('each failure of apply has the same result and hash, and is not repeated', async t => {
  const hashes = new Set<string>()
  const idempotency = { key: 'k', requestHash: Buffer.alloc(32) }
  const twice = [2, 3].map(index => ({ ...entry(index, 1, COMMAND), idempotency }))
  for (const [name, bug] of Object.entries(BUGS)) {
    const machine = await counter(7, { apply: bug as MemoryMachine['apply'] })
    t.strictSame(machine.apply(twice, atLevel(7)), [FAILED, FAILED], name)
    t.strictSame([...machine.query(NONE).value], [1], 'the half-done command stays')
    hashes.add(Buffer.from(machine.applied().chainHash).toString('hex'))
  }
  t.equal(hashes.size, 1)
  const { position } = entry(2, 1, null)
  const problem = outcomeProblem({ kind: 'applied', position, result: FAILED })
  t.hasStrict(problem, { status: 500, code: 'INTERNAL', retryable: false })
})

t.test('a command before feature level 7 stops the node, wherever its batch ends', async t => {
  const machine = await counter(6, { apply: () => raise(new Error('the bug')) })
  const batch = [entry(2, 1, COMMAND), entry(3, 1, null)]
  t.throws(() => machine.apply(batch, atLevel(7)), /the bug/)
})

t.test('a failing snapshot keeps the log, and names its cause', async t => {
  const snapshots: [() => unknown, RegExp][] = [
    [() => JSON.stringify(1n), /snapshot of the state machine counter fails: .*BigInt/],
    [() => undefined, /returned nothing/],
    [() => 'text', /snapshot must return bytes/],
    [async () => raise(new Error('late')), /must not be async/],
  ]
  const directory = t.testdir()
  for (const [snapshot, cause] of snapshots) {
    const machine = await counter(7, { snapshot: snapshot as () => Uint8Array }, directory)
    t.equal((await machine.checkpoint()).index, 0)
    t.match(machine.snapshotError, cause)
    t.throws(() => machine.snapshot(), cause)
    t.equal(await machine.hash(), null)
    t.strictSame(machine.apply([entry(2, 1, COMMAND)], atLevel(7)), [{ kind: 'done', value: null }])
    await machine.close()
    t.equal(machine.isStored, false)
  }
})

t.test('the digest of a module covers what it imports, but not its path', async t => {
  const files = {
    'main.mjs': "import './helper.mjs'; import 'library'",
    'helper.mjs': 'export const a = 1',
    'node_modules/library/index.js': "require('./data.json')",
    'node_modules/library/data.json': '1',
  }
  const changes = ['none', 'nothing either', ...Object.keys(files)]
  const empty = () => ({ node_modules: { library: {} } })
  const root = t.testdir(Object.fromEntries(changes.map((_, at) => [`copy${at}`, empty()])))
  const digests: string[] = []
  for (const [at, changed] of changes.entries()) {
    for (const [name, text] of Object.entries(files)) {
      writeFileSync(join(root, `copy${at}`, name), name === changed ? `${text} ` : text)
    }
    const path = join(root, `copy${at}`, 'main.mjs')
    digests.push((await withDigest(path, () => import(path))).digest)
  }
  t.equal(digests[0], digests[1])
  t.equal(new Set(digests).size, changes.length - 1)
})
