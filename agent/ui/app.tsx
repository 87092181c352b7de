/**
 * The web page that agents serve at `/ui/`.
 *
 *     app.tsx, frame.tsx        the bar, signing in, and which view is shown
 *     sites/ pools/ rules/ …    the views; traffic/ has the figures that they share
 *     forms/                    forms from lists of fields, which the API's preview checks
 *     parts/                    tables, dialogs, notices
 *     lib/                      requests through `raft-nginx/client`, the fleet's event stream, polling
 *
 * It has no logic that the command line lacks: each change is one request of the API, whose warnings and refusals it shows
 * (parts/actions.tsx). The history undoes it.
 *
 * What must never happen: text of users becomes markup or shell syntax; old data look live; a change overwrites another
 * one that the reader has not seen.
 */
import 'uplot/dist/uPlot.min.css'
import './styles/base.css'
import './styles/parts.css'
import './styles/shell.css'
import './styles/views.css'
import './styles/forms.css'
import './styles/sites.css'
import './styles/history.css'
import './styles/machines.css'
import { type JSX, render } from 'preact'
import { useEffect, useMemo } from 'preact/hooks'
import { CertificatesView } from './certificates/certificates-view.tsx'
import { ConfigSyncView } from './config-sync/config-sync-view.tsx'
import { Bar, ConnectionLost, isSigningIn, SignIn } from './frame.tsx'
import { KeysView } from './keys/keys-view.tsx'
import { codeOf, statusOf } from './lib/api.ts'
import { connection, fleetNow, startFollowing } from './lib/connection.ts'
import { linkTo, place } from './lib/location.ts'
import { type Rights, rightsNow } from './lib/rights.ts'
import { useStore } from './lib/store.ts'
import { MachinesView } from './machines/machines-view.tsx'
import { Empty, Failure, Heading } from './parts/basics.tsx'
import { Overlays } from './parts/overlays.tsx'
import { PoolsView } from './pools/pools-view.tsx'
import { RulesView } from './rules/rules-view.tsx'
import { SitesView } from './sites/sites-view.tsx'
import { FollowRollouts } from './stages/following.ts'
import { RolloutLine } from './stages/rollout-card.tsx'
import { FleetView } from './status/fleet-view.tsx'
import { HistoryView } from './undo/history-view.tsx'

const seesFleet = (rights: Rights): boolean => rights.seesFleet

const seesOwn =
  (...kinds: readonly string[]) =>
  (rights: Rights): boolean =>
    rights.sees(...kinds)

const VIEWS = [
  { name: 'sites', title: 'Sites', Content: SitesView, isOpenTo: seesOwn('site') },
  { name: 'machines', title: 'State machines', Content: MachinesView, isOpenTo: seesOwn('deploy') },
  { name: 'pools', title: 'Pools', Content: PoolsView, isOpenTo: seesOwn('pool', 'canary') },
  {
    name: 'rules',
    title: 'Rules',
    Content: RulesView,
    isOpenTo: (rights: Rights) => rights.seesRules,
  },
  {
    name: 'certificates',
    title: 'Certificates',
    Content: CertificatesView,
    isOpenTo: seesOwn('site', 'cert'),
  },
  { name: 'history', title: 'History', Content: HistoryView, isOpenTo: seesFleet },
  { name: 'fleet', title: 'Fleet', Content: FleetView, isOpenTo: seesFleet },
  {
    name: 'keys',
    title: 'Keys',
    Content: KeysView,
    isOpenTo: (rights: Rights) => rights.mayReadAny(''),
  },
  { name: 'configuration', title: 'Config sync', Content: ConfigSyncView, isOpenTo: seesFleet },
] as const

type View = (typeof VIEWS)[number]

function viewsOpenTo(rights: Rights | null): View[] {
  return VIEWS.filter(({ isOpenTo }) => rights !== null && isOpenTo(rights))
}

function viewNamed(wanted: string | undefined): View | undefined {
  return VIEWS.find(({ name }) => name === wanted)
}

function App(): JSX.Element {
  const wanted = useStore(place).view
  const open = viewsOpenTo(useStore(rightsNow))
  const fleet = useStore(fleetNow)
  // With another engine only the view Fleet has data.
  const first = fleet && fleet.machine !== 'kv' ? 'fleet' : open[0]?.name
  const view = viewNamed(wanted) ?? viewNamed(first) ?? VIEWS[0]
  const isLost = useStore(connection).kind === 'lost'
  useEffect(() => {
    document.title = [view.title, fleet?.cluster ?? 'raft-nginx'].join(' · ')
  }, [view, fleet?.cluster])
  return (
    <>
      <Bar>
        {open.map(({ name, title }, at) => (
          <a
            key={name}
            href={linkTo(name)}
            aria-current={name === view.name && 'page'}
            aria-keyshortcuts={String(at + 1)}
          >
            {title}
          </a>
        ))}
      </Bar>
      <main class={isLost ? 'stack outdated' : 'stack'}>
        <Main view={view} />
      </main>
      <Overlays />
    </>
  )
}

function Main({ view }: { readonly view: View }): JSX.Element {
  const state = useStore(connection)
  const fleet = useStore(fleetNow)
  const rights = useStore(rightsNow)
  const wantsToken = useStore(isSigningIn)
  // The same element each time, so that an event of the fleet does not render the view again.
  const content = useMemo(() => <view.Content />, [view])
  if (state.kind === 'connecting') return <p class="loading">Connecting…</p>
  // A token that may not see the fleet may still open other views.
  if (state.kind === 'refused' && codeOf(state.error) !== 'FORBIDDEN')
    return <Refused view={view} error={state.error} />
  if (rights === null && state.kind !== 'lost') return <p class="loading">Connecting…</p>
  if (wantsToken) return <SignIn error={null} />
  if (rights && !view.isOpenTo(rights)) return <Closed view={view} />
  const machine = fleet?.machine ?? 'kv'
  return (
    <>
      {state.kind === 'lost' && <ConnectionLost since={state.since} fleet={fleet} />}
      {machine === 'kv' && rights?.seesFleet && <FollowRollouts />}
      {view.name !== 'history' && <RolloutLine />}
      {machine === 'kv' || view.name === 'fleet' ? (
        content
      ) : (
        <OtherMachine view={view} machine={machine} />
      )}
    </>
  )
}

function Refused({ view, error }: { readonly view: View; readonly error: unknown }): JSX.Element {
  if (statusOf(error) === 401 || error instanceof TypeError) return <SignIn error={error} />
  return (
    <>
      <Heading title={view.title} />
      <Failure error={error} />
    </>
  )
}

function Closed({ view }: { readonly view: View }): JSX.Element {
  const needs = view.name === 'keys' ? 'a rule for keys' : 'the role monitor or admin'
  return (
    <>
      <Heading title={view.title} />
      <div class="card">
        <Empty
          title="This token has no permission for this view"
          commands={['raft-nginx acl add --name page --role monitor --rule =read --yes']}
        >
          The view needs a token with {needs}.
        </Empty>
      </div>
    </>
  )
}

function OtherMachine({
  view,
  machine,
}: {
  readonly view: View
  readonly machine: string
}): JSX.Element {
  return (
    <>
      <Heading title={view.title} />
      <div class="card">
        <Empty title={`This cluster runs the state machine ${machine}`}>
          This view needs the default one, <code>sqlite-kv</code>. The routes of this cluster's data
          are under <code>/fsm/{machine}/</code>.
        </Empty>
      </div>
    </>
  )
}

/** 1 to 9 choose a view, and / the search field. */
function handleShortcut(event: KeyboardEvent): void {
  const isBusy = document.querySelector('dialog[open], :is(input, textarea, select):focus') !== null
  if (isBusy || event.ctrlKey || event.metaKey || event.altKey) return
  const view = viewsOpenTo(rightsNow.value)[Number(event.key) - 1]
  if (view !== undefined) location.hash = linkTo(view.name)
  const search = document.querySelector<HTMLElement>('input[type=search]')
  if (event.key !== '/' || search === null) return
  event.preventDefault()
  search.focus()
}

addEventListener('keydown', handleShortcut)
render(<App />, document.body)
startFollowing()
