/** Keeps an edit from replacing working servers by some that do not answer, as `pool set` does. */

import { Slip } from '../forms/faults.ts'
import type { Values } from '../forms/fields.ts'
import { askJson, statusOf } from '../lib/api.ts'
import { serversOf } from './forms.ts'

interface Probe {
  readonly address: string
  readonly passed: boolean
  readonly detail: string
}

/** Only admins may ask; for others the guard stops nothing. */
async function probe(
  servers: readonly string[],
  { check, group }: Values,
): Promise<readonly Probe[]> {
  try {
    return (await askJson<{ servers: Probe[] }>('/v1/pools/probe', { servers, check, group }))
      .servers
  } catch (error) {
    if (statusOf(error) === 403) return []
    throw error
  }
}

function upOnlyIn(pool: Values, other: Values): string[] {
  return serversOf(pool)
    .filter(({ state }) => state === 'up')
    .map(({ address }) => address)
    .filter(address => !serversOf(other).some(each => each.address === address))
}

/** @throws Slip */
export async function guardServers(after: Values, before: Values): Promise<void> {
  const leaving = upOnlyIn(before, after)
  const coming = upOnlyIn(after, before)
  if (leaving.length === 0) return
  if (serversOf(after).length === 0) throw new Slip('servers: the pool would have no server')
  const silent = (await probe(coming, after)).filter(({ passed }) => !passed)
  if (silent.length === 0 || !(await probe(leaving, before)).some(({ passed }) => passed)) return
  const named = silent.map(({ address, detail }) => `${address} (${detail})`).join(', ')
  throw new Slip(`servers: working servers would leave, and new ones do not answer: ${named}`)
}
