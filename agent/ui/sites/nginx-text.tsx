/** A site as a configuration of nginx. */
import type { JSX } from 'preact'
import type { SiteInfo } from '../../src/sites/model/sites/api-types.ts'
import { getJson } from '../lib/api.ts'
import { download } from '../lib/download.ts'
import { commandLine } from '../lib/format.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Listing } from '../parts/basics.tsx'
import { pathOf } from './site-form.tsx'

export async function showNginx(name: string): Promise<void> {
  const { nginx = '' } = await getJson<SiteInfo>(`${pathOf(name)}?nginx=1`)
  ask(<NginxText name={name} text={nginx} />)
}

function NginxText({ name, text }: { readonly name: string; readonly text: string }): JSX.Element {
  const file = `${name.replace('*', '_')}.conf`
  const save = async (): Promise<Done> => {
    download(file, text)
    return { message: `Saved ${file}` }
  }
  return (
    <Confirm
      title={`${name} as a configuration of nginx`}
      verb="Download"
      command={commandLine('site show --nginx', name)}
      run={save}
    >
      <p>Take it over as a server block of your own if you need a directive that sites lack.</p>
      <Listing>{text}</Listing>
    </Confirm>
  )
}
