/** The counters in the short form. The schema of each version stores the arguments under another name, which only it reads. */

import { defineMachine, type MemoryMachine } from 'raft-nginx/machine'
import { type Counters, countOf, type Increment, increment } from './counters.ts'

type Stored = Readonly<Record<string, Increment | undefined>>

interface Schema {
  readonly '~standard': {
    readonly validate: (value: unknown) => { readonly value: unknown }
    readonly types?: { readonly input: Increment; readonly output: Stored }
  }
}

export function machineOf(version: number): MemoryMachine {
  const field = `version${version}`
  const schema: Schema = { '~standard': { validate: value => ({ value: { [field]: value } }) } }
  return defineMachine({
    name: 'counters',
    state: (): { counters: Counters } => ({ counters: new Map() }),
    schemas: { increment: schema },
    commands: {
      increment({ counters }, { [field]: command }) {
        if (command === undefined) throw new Error('a command of another version')
        return increment(counters, command)
      },
    },
    queries: {
      count: ({ counters }, { counter }: { counter: string }) => countOf(counters, counter),
      all: ({ counters }) => counters,
    },
  })
}
