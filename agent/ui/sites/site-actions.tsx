/** The buttons of a site. */
import type { JSX } from 'preact'
import type { SiteChanged, SiteInfo } from '../../src/sites/model/sites/api-types.ts'
import { locationsOf } from '../../src/sites/model/sites/parts.ts'
import { isStream } from '../../src/sites/model/sites/streams.ts'
import { getJson, writeJson } from '../lib/api.ts'
import { download } from '../lib/download.ts'
import { commandLine } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { ask, attempt, Confirm, type Done } from '../parts/actions.tsx'
import { Button } from '../parts/basics.tsx'
import { Warnings } from '../parts/question.tsx'
import { PURGE_FORM } from '../rules/kind-forms.ts'
import { newRule, writeRules } from '../rules/rule-form.tsx'
import { showNginx } from './nginx-text.tsx'
import { specCommand } from './site-fields.ts'
import { editSite, outcomeOf, pathOf, putSite } from './site-form.tsx'

export function SiteActions({ site }: { readonly site: SiteInfo }): JSX.Element {
  const { name, spec } = site
  return (
    <>
      {locationsOf(spec).some(([, { cache }]) => cache) && (
        <Button onClick={() => askToPurge(site)}>Purge the cache</Button>
      )}
      {!isStream(spec) && (
        <Button onClick={() => attempt(askForMaintenance(site))}>
          {spec.maintenance?.on ? 'End maintenance' : 'Maintenance'}
        </Button>
      )}
      <Button onClick={() => attempt(showNginx(name))}>As nginx text</Button>
      <Button onClick={() => askToRemove(site)}>Remove</Button>
      <Button kind="primary" onClick={() => attempt(editSite(name))}>
        Edit
      </Button>
    </>
  )
}

/** A purge names hosts, and takes no wildcard. */
function askToPurge({ name, names }: SiteInfo): void {
  const hosts = names.filter(each => !each.startsWith('*'))
  const run = async (): Promise<Done> => {
    await writeRules(...hosts.map(id => ({ kind: 'purge', id, rule: {} })))
    return { message: `Purged ${hosts.join(', ')}`, undo: null }
  }
  if (hosts.length === 0) newRule(PURGE_FORM)
  else
    ask(
      <Confirm
        title={`Purge the cache of ${name}?`}
        takes="message"
        verb="Purge"
        command={commandLine('purge', ...hosts)}
        run={run}
      >
        <p>
          All gateways fetch the pages of {hosts.join(', ')} again.
          {hosts.length < names.length && ' Names below a wildcard are not purged.'} For single
          pages or other names, add a purge in the view Rules.
        </p>
      </Confirm>,
    )
}

async function askForMaintenance({ name, spec, index }: SiteInfo): Promise<void> {
  const { maintenance, ...others } = spec
  const on = !maintenance?.on
  const isNeeded = on || Object.keys(maintenance).length > 1
  const after = isNeeded ? { ...spec, maintenance: { ...maintenance, on } } : others
  const { warnings } = await putSite(name, { spec: after, index, preview: true, force: true })
  const run = async (): Promise<Done> => {
    const changed = await putSite(name, { spec: after, index })
    return {
      message: outcomeOf(on ? `Closed ${name}` : `Ended the maintenance of ${name}`, changed),
    }
  }
  ask(
    <Confirm
      title={on ? `Close ${name} for maintenance?` : `End the maintenance of ${name}?`}
      takes="stages"
      verb={on ? 'Close' : 'End'}
      isDangerous={on}
      command={specCommand(name, after, spec)}
      run={run}
    >
      <p>
        {on
          ? 'Visitors get the maintenance page with status 503, except those on the allow list.'
          : 'The site no longer shows its maintenance page.'}
      </p>
      <Warnings lines={warnings} />
    </Confirm>,
  )
}

function askToRemove({ name, names, index, pools }: SiteInfo): void {
  const own = pools.filter(({ isOwn }) => isOwn)
  const run = async (): Promise<Done> => {
    const changed = await writeJson<SiteChanged>('DELETE', pathOf(name), { index })
    location.hash = linkTo('sites')
    return { message: outcomeOf(`Removed ${name}`, changed) }
  }
  ask(
    <Confirm
      title={`Remove ${name}?`}
      takes="stages"
      verb="Remove"
      isDangerous
      command={commandLine('site remove', name)}
      run={run}
    >
      <p>
        All gateways stop serving {names.join(', ')}.
        {own.length > 0 && ' Its own pools go with it, unless something else uses them.'}
      </p>
    </Confirm>,
  )
}

/** Browsers trust the internal CA only once they have its root. */
export function RootDownload(): JSX.Element {
  const save = async (): Promise<void> =>
    download('raft-nginx-root.crt', (await getJson<{ pem: string }>('/v1/certificates/root')).pem)
  return (
    <Button kind="quiet" onClick={() => attempt(save())}>
      Download the root
    </Button>
  )
}
