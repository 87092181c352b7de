/** `npm run test-machine`: checks a state machine against the rules. See `USAGE`. */

import { randomInt } from 'node:crypto'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { resolve } from 'node:path'
import {
  parseLine,
  runProgram,
  UsageError,
  whole,
} from '../../../../../scripts/lib/command-line.ts'
import { messageWithCauses } from '../../../../src/lib/pure/error-message.ts'
import { CHECKS, type Check } from './checks.ts'
import { killAndReopen } from './crash.ts'
import { determinism } from './determinism.ts'
import { randomLog } from './scenario.ts'
import { Subject, within } from './subject.ts'

const USAGE = `Checks that a state machine follows the rules that the cluster relies on, and explains each violation.
These are the rules for --machine. A deployed module may also use Date and random values.

usage: npm run test-machine -- MODULE [--seed S] [--length N]

  MODULE       .js or .ts file whose default export is defineMachine with samples,
               or that exports createMachine and samples: commands of every kind, as Uint8Array[]
               (a state machine with files of its own also exports queries that show its state, as Uint8Array[])
  --seed S     repeat a run; the default is a random seed, which is printed
  --length N   number of log entries, made of the samples (default 80)

Exit status: 0 if it follows all rules, 1 if not, 2 for wrong usage.
`

process.exitCode = await runProgram('test-machine', main)

/** @returns the exit status */
async function main(): Promise<number> {
  const wanted = parse()
  if (wanted === null) {
    print(USAGE)
    return 0
  }
  const { path, seed, length } = wanted
  const directory = mkdtempSync(within(tmpdir(), 'test-machine-'))
  try {
    const subject = await Subject.load(path)
    print(`${path}, seed ${seed}`)
    let failed = 0
    for (const [at, check] of [determinism, ...CHECKS, killAndReopen].entries()) {
      const own = within(directory, `${at}`)
      mkdirSync(own)
      const log = randomLog(subject.data.samples, { seed, length })
      if (!(await passes(check, { subject, directory: own, log, seed }))) failed += 1
    }
    print(failed === 0 ? 'the state machine follows all rules' : `${failed} rules are broken`)
    return failed === 0 ? 0 : 1
  } catch (error) {
    print(messageWithCauses(error))
    return 1
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

async function passes(check: Check, setting: Parameters<Check['run']>[0]): Promise<boolean> {
  try {
    const how = await check.run(setting)
    print(`${how === 'not applicable' ? '-      ' : 'ok     '} ${check.rule}`)
    return true
  } catch (error) {
    print(
      `FAILED  ${check.rule}\n        ${messageWithCauses(error).replaceAll('\n', '\n        ')}`,
    )
    return false
  }
}

/** @returns null if the help is wanted */
function parse() {
  const { values, positionals } = parseLine({
    allowPositionals: true,
    options: {
      seed: { type: 'string' },
      length: { type: 'string' },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) return null
  const [path, ...more] = positionals
  if (path === undefined || more.length > 0) throw new UsageError('give one MODULE')
  const max = Number.MAX_SAFE_INTEGER
  const seed = whole(values.seed, randomInt(2 ** 31), { name: '--seed', min: 0, max })
  const length = whole(values.length, 80, { name: '--length', min: 1, max })
  return { path: resolve(path), seed, length }
}

function print(line: string): void {
  process.stdout.write(`${line}\n`)
}
