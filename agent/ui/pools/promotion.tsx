/** Gives a pool the backends of its canary, as `canary remove --promote` does. */
import type { JSX } from 'preact'
import type { ListedRule } from '../../src/sites/model/rules/api-types.ts'
import { statusOf } from '../lib/api.ts'
import { commandLine } from '../lib/format.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { ReloadNote } from '../rules/gateways.tsx'
import { readRule, writeRules } from '../rules/rule-form.tsx'
import { backendsOf } from './forms.ts'

interface Sides {
  readonly canary: ListedRule
  readonly stable: ListedRule
  readonly next: ListedRule
}

async function existing(kind: string, id: string): Promise<ListedRule> {
  const listed = await readRule(kind, id)
  if (listed === null) throw new Error(`there is no ${kind} ${id} any more`)
  return listed
}

function promotedFields({ rule: { servers, check } }: ListedRule): ListedRule['rule'] {
  return { servers, ...(check !== undefined && { check }) }
}

export async function askToPromote(name: string): Promise<void> {
  const [canary, stable] = await Promise.all([existing('canary', name), existing('pool', name)])
  const { to } = canary.rule
  const next = await existing('pool', String(to))
  const registered = await readRule('registered', next.id).catch((error: unknown) => {
    if (statusOf(error) !== 403) throw error
  })
  if (registered)
    throw new Error(
      `cannot promote the pool ${next.id}: it has registered backends, which cannot be moved to another pool. Register them in ${name} too, and then end the canary`,
    )
  if (!backendsOf(next.rule).some(({ state }) => state === 'up'))
    throw new Error(`no backend of the pool ${next.id} is up`)
  ask(<Promotion canary={canary} stable={stable} next={next} />)
}

function Promotion({ canary, stable, next }: Sides): JSX.Element {
  const { id } = stable
  const run = async (): Promise<Done> => {
    // The results of the checks move with the backends.
    const health = await readRule('health', next.id)
    await writeRules(
      { kind: 'canary', id, index: canary.index, rule: null },
      { kind: 'pool', id, index: stable.index, merge: true, rule: promotedFields(next) },
      { kind: 'health', id, rule: health?.rule ?? null },
    )
    return { message: `Promoted ${next.id}: ${id} has its backends` }
  }
  const listOf = ({ rule }: ListedRule): string =>
    backendsOf(rule)
      .map(({ address }) => address)
      .join(', ') || 'none'
  return (
    <Confirm
      title={`Promote the canary of ${id}?`}
      takes="stages"
      verb="Promote"
      command={commandLine('canary remove --promote', id)}
      run={run}
    >
      <p>
        The canary ends, and {id} gets the backends and the check of {next.id}, in one write.
      </p>
      <dl>
        <dt>Now</dt>
        <dd>{listOf(stable)}</dd>
        <dt>Then</dt>
        <dd>{listOf(next)}</dd>
      </dl>
      <ReloadNote />
    </Confirm>
  )
}
