/** What the page shows is in the URL's fragment, such as `#/keys?key=a`: links work, and no server logs it. */
import { Store } from './store.ts'

export interface PageLocation {
  readonly view: string
  readonly query: URLSearchParams
}

/** Kinds of rules that the view Rules does not list, with the view that shows them. Links to them lead there. */
export const MOVED_KINDS: ReadonlyMap<string, string> = new Map([
  ['site', 'sites'],
  ['pool', 'pools'],
  ['canary', 'pools'],
  ['health', 'pools'],
  ['registered', 'pools'],
  ['gateway', 'fleet'],
  ['group', 'fleet'],
])

export const place = new Store<PageLocation>(readLocation())
addEventListener('hashchange', () => place.set(readLocation()))

function readLocation(): PageLocation {
  const [, view = '', query = ''] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? []
  const parameters = new URLSearchParams(query)
  const moved = view === 'rules' && MOVED_KINDS.get(parameters.get('kind') ?? '')
  return { view: moved || view, query: parameters }
}

/** Leaves out empty parameters. */
export function linkTo(view: string, parameters: Readonly<Record<string, string>> = {}): string {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== ''))
  return `#/${view}${query.size === 0 ? '' : '?'}${String(query).replaceAll('%2F', '/')}`
}

/** Goes to a link without a new entry in the browser's history. */
export function replacePlace(link: string): void {
  history.replaceState(null, '', link)
  place.set(readLocation())
}
