import type { JSX } from 'preact'
import type { ListedRule, RuleChange } from '../../src/platform/rules/api-types.ts'
import { postJson } from '../lib/api.ts'
import { commandLine } from '../lib/format.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Button } from '../parts/basics.tsx'
import { ReloadNote } from './gateways.tsx'

/** The cluster writes the results of health checks, and a purge cannot be taken back. */
const READ_ONLY_KINDS = ['health', 'purge']

export function RuleActions(listed: ListedRule): JSX.Element | null {
  const { kind, id, rule } = listed
  if (READ_ONLY_KINDS.includes(kind)) return null
  const to = rule.off || rule.dryRun ? 'on' : 'off'
  return (
    <>
      {(kind !== 'pool' || to === 'on') && (
        <Button
          kind="quiet"
          label={`Turn ${to} ${kind} ${id}`}
          onClick={() => askToSwitch(listed, to)}
        >
          Turn {to}
        </Button>
      )}
      <Button kind="quiet" label={`Remove ${kind} ${id}`} onClick={() => askToRemove(listed)}>
        Remove
      </Button>
    </>
  )
}

function write(change: RuleChange): Promise<unknown> {
  return postJson('/v1/rules', { changes: [change] })
}

function askToSwitch({ kind, id, rule, index, summary }: ListedRule, to: 'on' | 'off'): void {
  const switched =
    to === 'on' ? { ...rule, off: undefined, dryRun: undefined } : { ...rule, off: true }
  const before = { off: rule.off ?? false, dryRun: rule.dryRun ?? false }
  const run = async (): Promise<Done> => {
    await write({ kind, id, rule: switched, index })
    return {
      message: `Turned ${to} ${kind} ${id}`,
      undo: () => write({ kind, id, rule: before, merge: true }),
    }
  }
  ask(
    <Confirm
      title={`Turn ${to} ${kind} ${id}?`}
      verb={`Turn ${to}`}
      command={commandLine(`rules ${to}`, kind, id)}
      run={run}
    >
      <p>
        All gateways {to === 'on' ? 'start' : 'stop'} applying this rule at once: {summary}
      </p>
      <ReloadNote />
    </Confirm>,
  )
}

function askToRemove({ kind, id, rule, index, summary }: ListedRule): void {
  const run = async (): Promise<Done> => {
    await write({ kind, id, rule: null, index })
    return { message: `Removed ${kind} ${id}`, undo: () => write({ kind, id, rule, index: 0 }) }
  }
  ask(
    <Confirm
      title={`Remove ${kind} ${id}?`}
      verb="Remove"
      isDangerous
      command={commandLine('rules remove', kind, id)}
      run={run}
    >
      <p>This rule ends on all gateways at once: {summary}</p>
      {kind === 'pool' && <p>Requests for this pool are then answered with 503.</p>}
      <ReloadNote />
    </Confirm>,
  )
}
