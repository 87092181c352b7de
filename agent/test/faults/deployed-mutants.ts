import type { Form } from '../../../scripts/faults/mixed/deployed/deployments.ts'
import type { KindName } from '../../../scripts/faults/mixed/nemesis.ts'
import type { Patch } from '../source-copy.ts'

/** A fault of the product that the checks must find. */
interface Mutant {
  readonly without: string
  readonly patch: Patch
  readonly form: Form
  readonly kind: KindName
  readonly minutes: number
  readonly failures: readonly RegExp[]
}

export const MUTANTS: readonly Mutant[] = [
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
      find: '  removeSideFiles(path)\n',
      replace: "  fs.rmSync(path + '-journal', { force: true })\n",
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
