/** What surrounds or replaces the views. */
import type { JSX } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import type { Fleet } from '../src/sites/status/fleet-types.ts'
import { codeOf, statusOf, token } from './lib/api.ts'
import { connection, fleetNow } from './lib/connection.ts'
import { formatTime } from './lib/format.ts'
import { useRights } from './lib/rights.ts'
import { Store, useStore } from './lib/store.ts'
import { theme, toggleTheme } from './lib/theme.ts'
import { Button, Command, Failure, Notice, type Parent, State } from './parts/basics.tsx'
import { ProblemsLink } from './status/problems.tsx'

/** A reader who needs no token may still want to show one. */
export const isSigningIn = new Store(false)

/** Its children are the links to the views. */
export function Bar({ children }: Parent): JSX.Element {
  const fleet = useStore(fleetNow)
  const state = useStore(connection)
  const { kind } = state
  const isSignedIn =
    useStore(token) !== '' && !(kind === 'refused' && statusOf(state.error) === 401)
  const { caller, seesFleet } = useRights()
  const needsToken = !isSignedIn && seesFleet && !caller.mayOperate
  const isDark = useStore(theme) === 'dark'
  return (
    <header class="bar">
      <div class="brand row">
        <img src="icon.svg" alt="" width={24} height={24} />
        <strong>raft-nginx</strong>
        {fleet && fleet.cluster !== 'raft-nginx' && (
          <span class="tag wide-only">{fleet.cluster}</span>
        )}
      </div>
      <nav class="tabs" aria-label="Views">
        {children}
      </nav>
      <div class="session row muted">
        {kind === 'live' && fleet && <ProblemsLink fleet={fleet} />}
        {kind === 'live' && (
          <State tone="good">
            Live<span class="wide-only"> from {fleet?.node}</span>
          </State>
        )}
        {kind === 'lost' && <State tone="bad">Offline</State>}
        {caller.name && <span class="tag wide-only">{caller.name}</span>}
        {needsToken && <Button onClick={() => isSigningIn.set(!isSigningIn.value)}>Sign in</Button>}
        {isSignedIn && (
          <Button kind="quiet" onClick={() => token.set('')}>
            Sign out
          </Button>
        )}
        <Button kind="quiet" label={isDark ? 'Light theme' : 'Dark theme'} onClick={toggleTheme}>
          <svg width="16" height="16" aria-hidden="true">
            <circle cx="8" cy="8" r="6.5" fill="none" stroke="currentColor" stroke-width="1.5" />
            <path d="M8 2a6 6 0 0 1 0 12z" fill="currentColor" />
          </svg>
        </Button>
      </div>
    </header>
  )
}

export function SignIn({ error }: { readonly error: unknown }): JSX.Element {
  const input = useRef<HTMLInputElement>(null)
  useLayoutEffect(() => input.current?.focus(), [])
  const submit = (event: Event): void => {
    event.preventDefault()
    isSigningIn.set(false)
    token.set(input.current?.value ?? '')
  }
  return (
    <form class="card stack sign-in" onSubmit={submit}>
      <div>
        <h1>Sign in</h1>
        <p class="muted">
          {error === null ? 'Changes need' : 'This cluster needs'} a token. Only this tab keeps it.
        </p>
      </div>
      <label class="field">
        Token
        <input ref={input} type="password" autocomplete="current-password" required />
      </label>
      {codeOf(error) !== 'TOKEN_NEEDED' && <Failure error={error} />}
      <button type="submit" class="primary">
        Sign in
      </button>
      <div class="field">
        An admin can create one:
        <Command line="raft-nginx acl add --role admin --ttl 8h" />
      </div>
    </form>
  )
}

interface LostProps {
  readonly since: number
  readonly fleet: Fleet | null
}

export function ConnectionLost({ since, fleet }: LostProps): JSX.Element {
  const others =
    fleet?.members.filter(({ id, status }) => id !== fleet.node && status !== null) ?? []
  return (
    <Notice
      tone="bad"
      title={`No connection to ${fleet?.node ?? 'the agent'}, which serves this page`}
      aside={`since ${formatTime(since)}`}
    >
      <p>
        What you see is from that time. The page keeps trying; the cluster works as long as a
        majority runs.
      </p>
      {/* These links are plain HTTP: a reader who came with TLS or `raft-nginx ui` is not led there. */}
      {others.length > 0 && location.href.startsWith(`http://${location.host}/ui/`) && (
        <p class="row">
          Open the page of another member:
          {others.map(({ id, address }) => (
            <a key={id} href={`http://${address}/ui/${location.hash}`}>
              {id}
            </a>
          ))}
        </p>
      )}
    </Notice>
  )
}
