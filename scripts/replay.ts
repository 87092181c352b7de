/** Replays a flight log: see `USAGE`. */

import { readFileSync } from 'node:fs'
import { messageOf } from '../agent/src/lib/pure/error-message.ts'
import { Raft } from '../agent/src/raft/raft.ts'
import { decodeFlightLog, type FlightLog } from '../agent/src/store/node/flight-recorder.ts'
import { parseLine, runProgram, UsageError } from './lib/command-line.ts'

const USAGE = `Replays a flight log through the Raft core. An agent writes this file when it stops because of a failed assertion.

usage: npm run replay -- FILE [--verbose]

  --verbose   print every input and its effects

Exit status: 0 the same error occurred again, 1 it did not, 2 bad usage.
`

process.exitCode = await runProgram('replay', () => {
  const { values, positionals } = parseLine({
    allowPositionals: true,
    options: {
      verbose: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) {
    console.log(USAGE)
    return 0
  }
  const [file, ...more] = positionals
  if (file === undefined || more.length > 0) throw new UsageError('give one FILE')
  return replay(decodeFlightLog(readFileSync(file, 'utf8')), values.verbose)
})

function replay({ image, inputs, error, version }: FlightLog, verbose: boolean): number {
  console.log(`${inputs.length} inputs of version ${version}; the agent failed with: ${error}`)
  const raft = new Raft(image.options, image)
  for (const [at, input] of inputs.entries()) {
    try {
      const effects = raft.step(input)
      if (verbose) console.log(`${at + 1} ${JSON.stringify(input)}\n    ${JSON.stringify(effects)}`)
    } catch (cause) {
      const message = messageOf(cause)
      console.log(`input ${at + 1}, ${JSON.stringify(input)}\nfails with: ${message}`)
      return message === error ? 0 : 1
    }
  }
  const { role, term, commit } = raft.state
  console.log(`no input fails; final state: ${role.kind} in term ${term}, commit index ${commit}`)
  return 1
}
