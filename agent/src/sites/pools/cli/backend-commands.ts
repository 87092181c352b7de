/**
 * The commands that edit single backends of a pool: `raft-nginx pool add`, `drain`, `down`, `up`
 * and `remove`. Each command passes two functions to `editServers`: `edit` changes the list of
 * backends, and `describe` returns the text to print. The list has the backends that an operator
 * has listed and those that have registered themselves. `words` are the backends as typed, such as
 * `10.0.0.8:80*3`.
 *
 * In names, "server" means a backend, and `name` or `id` is the pool's name. `did(context, 'add')`
 * returns "added", or "would add" in a preview.
 */

import { confirmLosses } from '../../../cli/ask.ts'
import { did } from '../../../cli/changes.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { countOf } from '../../../lib/pure/format.ts'
import type { ChangeFormatter } from '../../changes/cli/change-text.ts'
import { changeRules, noSuchRule, readRule, updateRules } from '../../changes/cli/changes.ts'
import { submitChanges } from '../../changes/cli/submit.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import { BACKEND_SYNTAX } from '../addresses.ts'
import { resolvedBackends, servingBackends, withRegistered } from '../backends.ts'
import { isRegistered, ruleChangesForBackends } from '../edits.ts'
import type { Health, Pool, PoolBackend } from '../schema.ts'
import { guardSettingsForEdit } from './guards.ts'
import { existingPool, parseBackend, parseBackends, readRegistered } from './stored-pool.ts'
import { undoLines, wordingWithUndo } from './undo.ts'

type Servers = readonly PoolBackend[]

const RENEWAL_HINT = 'a registered backend comes back with its next renewal: stop it, or drain it'

/** Runs `pool add`, which adds backends or changes the weights of existing ones. */
export function addBackends(
  context: Context,
  name: string,
  words: string[],
  { backup }: { readonly backup?: string[] },
): Promise<void> {
  if (words.length === 0 && !backup) throw usageError(`name the backends: ${BACKEND_SYNTAX}`)
  return editServers(context, name, {
    edit(servers) {
      // A backup stays a backup, even if it is given without `--backup`.
      const given = parseBackends(words, backup, servers).map(server =>
        servers.some(old => old.backup && old.address === server.address)
          ? { ...server, backup: true }
          : server,
      )

      // A given backend replaces the existing one with the same address.
      return [...new Map([...servers, ...given].map(server => [server.address, server])).values()]
    },
    describe(before, after) {
      const old = new Map(
        before.filter(server => !isRegistered(server)).map(server => [server.address, server]),
      )
      const added = after.filter(server => !old.has(server.address) && !isRegistered(server))

      const changed = after.flatMap(({ address, weight, backup }) => {
        const previous = old.get(address)
        const prefix = `${did(context, 'change')} ${address} in pool ${name}`
        return [
          ...(previous && previous.weight !== weight
            ? [`${prefix}: weight ${previous.weight} → ${weight}`]
            : []),
          ...(previous && backup && !previous.backup ? [`${prefix}: now a backup`] : []),
        ]
      })

      const line = `${did(context, 'add')} ${addressList(added)} to pool ${name}`
      return [...(added.length > 0 ? [line] : []), ...changed].join('; ')
    },
  })
}

/** Runs `pool remove`, which removes the given backends, or the whole pool if none is given. */
export async function removeBackendsOrPool(
  context: Context,
  name: string,
  words: string[],
): Promise<void> {
  if (words.length > 0) {
    return replaceBackends(context, name, words, {
      replace: () => [],
      describe: addresses => `${did(context, 'remove')} ${addresses} from pool ${name}`,
    })
  }

  // In `pool remove shop $BACKEND`, an unset variable would remove the whole pool by mistake.
  const { rule } = await readRule<Pool>(context, 'pool', name)
  const changes = [{ kind: 'pool', id: name, rule: null }]
  // The preview refuses a pool that is in use, which no flag changes.
  if (rule !== null && !context.checks.isForced)
    await submitChanges({ ...context, preview: true }, changes)
  if (rule !== null)
    await confirmLosses(context, [
      `no backend is named, so the whole pool ${name} is removed, with ${addressList(rule.servers) || 'its settings'}`,
    ])

  await changeRules(context, changes, {
    // The output ends with the commands that restore the pool.
    wording: wordingWithUndo(context),
    // This error is thrown if there was no pool to remove.
    unlessRemoved: noSuchRule('pool', [name]),
  })
  if ((await readRegistered(context, name)).rule)
    context.stderr.write(
      `warning: backends are registered in ${name}, and their next renewal creates the pool again\n`,
    )
}

interface Replacement {
  /** Returns what takes the backend's place: the backend in a new state, or nothing. */
  replace(server: PoolBackend): PoolBackend[]
  /**
   * Returns the text to print for the change.
   * @param addresses the addresses of the backends that change
   */
  describe(addresses: string): string
}

/** Applies `replace` to each backend in `words`, the backends as typed, and stores the pool. */
export function replaceBackends(
  context: Context,
  name: string,
  words: readonly string[],
  { replace, describe }: Replacement,
): Promise<void> {
  const named = words.map(word => parseBackend(word).address)
  return editServers(context, name, {
    edit(servers) {
      const known = servers.map(server => server.address)
      const unknown = named.find(address => !known.includes(address))
      if (unknown !== undefined) {
        throw failure(
          `the pool ${name} has no backend ${unknown}; it has ${known.join(', ') || 'none'}`,
        )
      }
      return servers.flatMap(server =>
        named.includes(server.address) ? replace(server) : [server],
      )
    },
    describe(before, after) {
      const states = new Map(after.map(({ address, state }) => [address, state]))
      return describe(
        addressList(before.filter(({ address, state }) => states.get(address) !== state)),
      )
    },
  })
}

interface Edit {
  edit(servers: Servers): PoolBackend[]
  /** Describes what has changed. */
  describe(before: Servers, after: Servers): string
}

/** Applies an edit to the stored pool, and prints what has changed and how to undo it. */
async function editServers(context: Context, id: string, { edit, describe }: Edit): Promise<void> {
  // The rule `health` has the results of the pool's health checks and DNS lookups.
  const { rule: health } = await readRule<Health>(context, 'health', id)

  // `planChanges` sets these three variables, and `wording` prints them. If somebody else changes
  // the pool at the same time, `planChanges` runs again.
  let before = [] as Servers
  let after = [] as Servers
  let serving = 0
  const planChanges = async (): Promise<RuleChange[]> => {
    const stored = await existingPool(context, id)
    const old = withRegistered(stored.pool.rule, stored.registered.rule)
    const pool = { ...old, servers: edit(old.servers) }
    if (pool.servers.length === 0 && !old.servers.some(isRegistered)) {
      throw failure(
        `a pool needs at least one backend; "raft-nginx pool remove ${id} --yes" removes the pool, and "raft-nginx pool set ${id} --empty" empties it`,
      )
    }
    before = old.servers
    after = pool.servers
    serving = servingCount(pool, health ?? undefined)
    // The listed backends go into the rule `pool`, and the others into the rule `registered`.
    return ruleChangesForBackends(stored, pool.servers)
  }

  // `wording` is called for each rule of the edit, and returns its output, or null for the default
  // line. An edit can change both `pool` and `registered`, but its summary is printed only once.
  let hasPrintedSummary = false
  const wording: ChangeFormatter = change => {
    if (change.action === 'none') return null
    const presentVerb = serving === 1 ? 'takes' : 'take'
    const verb = context.preview ? 'would take' : presentVerb
    const servingText = `${serving} of ${countOf(after.length, 'backend')} ${verb} requests`
    const hasLeft = ({ address }: PoolBackend) => !after.some(other => other.address === address)
    const lines = [
      ...(hasPrintedSummary ? [] : [`${describe(before, after)}; ${servingText}`]),
      ...undoLines(context, change),
      ...(change.kind !== 'pool' && before.filter(isRegistered).some(hasLeft)
        ? [RENEWAL_HINT]
        : []),
    ]
    hasPrintedSummary = true
    return lines.join('\n')
  }
  // The guards are the checks that the leader runs before it commits the change.
  await updateRules(context, planChanges, wording, guardSettingsForEdit(context))
}

/**
 * Counts the backends that get requests. A backend with a host name counts as one, if any of its
 * addresses gets requests.
 */
function servingCount(pool: Pool, health: Health | undefined): number {
  if (pool.off || pool.dryRun) return 0
  const serving = servingBackends(pool, health).map(({ address }) => address)
  const serves = (server: PoolBackend): boolean =>
    resolvedBackends({ servers: [server] }, health).some(({ address }) => serving.includes(address))
  return pool.servers.filter(server => server.state === 'up' && serves(server)).length
}

function addressList(servers: Servers): string {
  return servers.map(({ address }) => address).join(', ')
}
