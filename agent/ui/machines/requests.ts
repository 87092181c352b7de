/** What the view of state machines asks the agent. */
import { useEffect, useState } from 'preact/hooks'
import type { SqlRows } from '../../src/types/machine-data.ts'
import type { MachineList } from '../../src/types/machines.ts'
import { client } from '../lib/api.ts'
import type { Polled } from '../lib/polling.ts'
import { Store, useStore } from '../lib/store.ts'
import type { Select } from './table-reader.ts'

export type Machine = MachineList['machines'][number]

/** As long as `machine query` waits. */
const SELECT_MS = 15_000

/** It is sent only once: a statement that is too slow restarts the state machine's process. */
export function query(name: string, sql: string, signal?: AbortSignal): Promise<SqlRows> {
  const options = { json: { name, sql }, signal, timeoutMs: SELECT_MS }
  return client().request('POST', '/v1/cluster/machine-query', options)
}

export function selectIn(machine: string, signal?: AbortSignal): Select {
  return async sql => (await query(machine, sql, signal)).rows
}

const rounds = new Store(0)

/** Repeats the readings of `useSelect`. */
export function readAgain(): void {
  rounds.set(rounds.value + 1)
}

/**
 * Reads from a state machine's database. Unlike `usePolled` it never repeats that by itself, because a SELECT holds up the
 * state machine's commands.
 * @param id identifies what `read` reads
 */
export function useSelect<Data>(
  machine: string,
  id: string,
  read: (select: Select) => Promise<Data>,
): Polled<Data> {
  const [state, setState] = useState<Polled<Data>>({ data: null, error: null })
  const round = useStore(rounds)
  useEffect(() => {
    const stop = new AbortController()
    const { signal } = stop
    read(selectIn(machine, signal)).then(
      data => signal.aborted || setState({ data, error: null }),
      (error: unknown) => signal.aborted || setState(({ data }) => ({ data, error })),
    )
    return () => stop.abort()
  }, [machine, id, round])
  return state
}
