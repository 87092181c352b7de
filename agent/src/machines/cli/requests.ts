/** The requests that the commands for state machines share. */
import { type ClientRequest, parseBody } from '../../cli/client.ts'
import { CommandError, EXIT, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { MACHINES_PATH, type MachineList } from '../../types/machines.ts'

export type ListedMachine = MachineList['machines'][number]

/** Explains the status 501. */
const UNSUPPORTED =
  'state machines can only be deployed to a cluster with keys, not to one that was created with another state machine'

/** The JSON of the response. @throws CommandError */
export async function askAgent<Result>(
  { client }: Pick<Context, 'client'>,
  request: Omit<ClientRequest, 'path' | 'repeatable'>,
): Promise<Result> {
  try {
    return parseBody(await client.expect({ ...request, path: MACHINES_PATH, repeatable: true }))
  } catch (error) {
    if (!(error instanceof CommandError) || error.status !== 501) throw error
    const { status, code, message } = error
    throw new CommandError(EXIT.failed, `${UNSUPPORTED}\n${message}`, { status, code })
  }
}

export function fetchMachines(context: Context): Promise<MachineList> {
  return askAgent(context, { method: 'GET' })
}

/** @throws CommandError that lists the existing names */
export function requireMachine({ machines, isPartial }: MachineList, name: string): ListedMachine {
  const machine = machines.find(each => each.name === name)
  if (machine !== undefined) return machine
  const names = machines.map(each => each.name).join(', ') || 'none'
  const where = isPartial ? ' in the scopes of this token' : ''
  throw failure(`there is no state machine ${name}${where}; deployed: ${names}`)
}
