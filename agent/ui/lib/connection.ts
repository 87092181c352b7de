/** Follows the fleet's event stream. A hidden tab lets go of it, since browsers open only six connections to a server. */
import type { Fleet, FleetHistory } from '../../src/sites/status/fleet-types.ts'
import type { CallerJson } from '../../src/types/caller.ts'
import { client, getJson, statusOf, token } from './api.ts'
import { NO_RIGHTS, Rights, rightsNow } from './rights.ts'
import { Store } from './store.ts'

export type Connection =
  | { readonly kind: 'connecting' | 'live' }
  | { readonly kind: 'lost'; readonly since: number }
  | { readonly kind: 'refused'; readonly error: unknown }

export const connection = new Store<Connection>({ kind: 'connecting' })
export const fleetNow = new Store<Fleet | null>(null)
export const lastHour = new Store<FleetHistory | null>(null)

const SILENCE_MS = 5_000
const RIGHTS_EVERY_MS = 3_000

let following = new AbortController()

export function startFollowing(): void {
  const restart = (): void => {
    following.abort()
    following = new AbortController()
    if (document.hidden) return
    void follow(following.signal)
    void followRights(following.signal)
  }
  token.listen(() => {
    rightsNow.set(null)
    restart()
  })
  document.addEventListener('visibilitychange', restart)
  restart()
}

/** An admin may change or revoke the token while the page is open. */
async function followRights(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const rights = await getJson<CallerJson>('/v1/caller', signal).then(
      caller => new Rights(caller),
      (error: unknown) => (signal.aborted ? null : rightsAfter(error)),
    )
    const isNew = JSON.stringify(rights?.caller) !== JSON.stringify(rightsNow.value?.caller)
    if (rights && isNew && !signal.aborted) rightsNow.set(rights)
    await new Promise(resolve => setTimeout(resolve, RIGHTS_EVERY_MS))
  }
}

/** Null: the error says nothing about them. */
function rightsAfter(error: unknown): Rights | null {
  const status = statusOf(error)
  if (status === 401) connection.set({ kind: 'refused', error })
  return status === 401 || status === 403 ? NO_RIGHTS : null
}

async function follow(signal: AbortSignal): Promise<void> {
  let heardAt = Date.now()
  let failures = 0
  const onRetry = (): void => {
    failures += 1
    const isLost = failures > 1 || Date.now() - heardAt >= SILENCE_MS
    if (isLost && connection.value.kind !== 'lost') connection.set({ kind: 'lost', since: heardAt })
  }
  const options = { signal, onRetry, silenceMs: SILENCE_MS, timeoutMs: Number.POSITIVE_INFINITY }
  try {
    for await (const { event, data } of client().events('/v1/fleet/events', options)) {
      heardAt = Date.now()
      failures = 0
      if (event === 'history') lastHour.set(JSON.parse(data))
      if (event !== 'fleet') continue
      fleetNow.set(JSON.parse(data))
      if (connection.value.kind !== 'live') connection.set({ kind: 'live' })
    }
  } catch (error) {
    fleetNow.set(null)
    connection.set({ kind: 'refused', error })
  }
}
