import type { JSX } from 'preact'
import type { ListedRule, RuleChange } from '../../src/ops/rules/api-types.ts'
import { postJson } from '../lib/api.ts'
import { commandLine } from '../lib/format.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Button } from '../parts/basics.tsx'

/** The other kinds have `KIND remove`. */
const REMOVE_COMMANDS: Readonly<Record<string, string>> = {
  maintenance: 'maintenance off',
  canary: 'canary end',
}
/** The cluster writes the results of health checks, and a purge cannot be taken back. */
const READ_ONLY_KINDS = ['health', 'purge']

export function RuleActions(listed: ListedRule): JSX.Element | null {
  const { kind, id } = listed
  if (READ_ONLY_KINDS.includes(kind)) return null
  return (
    <Button kind="quiet" label={`Remove ${kind} ${id}`} onClick={() => askToRemove(listed)}>
      Remove
    </Button>
  )
}

function write(change: RuleChange): Promise<unknown> {
  return postJson('/v1/rules', { changes: [change] })
}

function askToRemove({ kind, id, rule, index, summary }: ListedRule): void {
  const run = async (): Promise<Done> => {
    await write({ kind, id, rule: null, index })
    return { message: `Removed ${kind} ${id}`, undo: () => write({ kind, id, rule, index: 0 }) }
  }
  const command = commandLine(REMOVE_COMMANDS[kind] ?? `${kind} remove`, id)
  ask(
    <Confirm title={`Remove ${kind} ${id}?`} verb="Remove" isDangerous command={command} run={run}>
      <p>This rule ends on all gateways at once: {summary}</p>
    </Confirm>,
  )
}
