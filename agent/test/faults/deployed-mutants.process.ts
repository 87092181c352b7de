// tier: long
// runs: calm

/** The checks of the fault runs in deployed.process.ts find faults that are put into the product. */

import { execFile } from 'node:child_process'
import { rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Form } from '../../../scripts/faults/mixed/deployed/deployments.ts'
import type { KindName } from '../../../scripts/faults/mixed/nemesis.ts'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { type Patch, SourceCopy } from '../source-copy.ts'
import { reportOf } from './run-faults.ts'

/** For each run. */
const TIMEOUT_MS = 8 * 60_000

/** A fault of the product that the checks must find. */
interface Mutant {
  readonly without: string
  readonly patch: Patch
  readonly form: Form
  readonly kind: KindName
  readonly minutes: number
  readonly failures: readonly RegExp[]
}

const MUTANTS: readonly Mutant[] = [
  {
    without: 'the rebuild after a failed command',
    patch: {
      file: 'src/machines/process/memory/memory-state.ts',
      find: '      else this.#follower.setAside()\n',
      replace: '',
    },
    form: 'short',
    kind: 'nginx reload',
    minutes: 0.2,
    failures: [
      /has half-done increments that count/,
      /deployed-\d+ is not linearizable/,
      /has reported a difference/,
    ],
  },
  {
    without: 'the deletion of the WAL',
    patch: {
      file: 'src/machines/process/database/connections.ts',
      find: 'of [walOf(path), ',
      replace: 'of [',
    },
    form: 'database',
    kind: 'kill -9',
    minutes: 0.5,
    failures: [
      /the sum of the accounts|do not follow from the transfers|deployed-\d+ is not linearizable|has no audit/,
    ],
  },
  {
    without: 'the checksums',
    patch: {
      file: 'src/machines/process/database/checksums.ts',
      find: 'return crc32(content) ^ OF_ZEROS',
      replace: 'return 0',
    },
    form: 'database',
    kind: 'flipped bits',
    minutes: 0.3,
    failures: [/the sum of the accounts is off/],
  },
]
/** What a build of the agent and a local cluster need besides the sources. */
const FOR_BUILD = ['agent/ui', 'agent/tsconfig.json', 'nginx', 'njs/src', 'build/njs', 'build/qjs']

t.setTimeout(MUTANTS.length * TIMEOUT_MS)

for (const { without, patch, form, kind, minutes, failures } of MUTANTS)
  t.test(`without ${without}, the checks fail`, { timeout: TIMEOUT_MS }, async t => {
    const copy = new SourceCopy('mutant', FOR_BUILD)
    t.teardown(() => copy.remove())
    copy.patch(patch)
    symlinkSync(join(ROOT, 'node_modules'), join(copy.root, 'node_modules'))
    const build = ['--import', 'tsx', 'scripts/build-agent.ts']
    await promisify(execFile)(process.execPath, build, { cwd: copy.root })

    const how = ['--minutes', `${minutes}`, '--seed', '1', '--edges', '0', '--only', kind]
    const { code, report } = await reportOf(t, [...how, '--module', form], copy.root)
    const why = report.why.join('\n')
    t.equal(code, 1)
    t.comment(why)
    for (const failure of failures) t.match(why, failure)
    if (report.directory !== null) rmSync(report.directory, { recursive: true })
  })
