/** The result of a replay, and its wording. */
import { groupBy } from '../../lib/group-by.ts'
import { thousands } from '../../lib/thousands.ts'
import type { SampledRequest } from '../traffic/feature.ts'
import type { Effect } from './replay-effect.ts'

/** The requests of one site on which a change has the same effect. */
export interface Impact {
  readonly site: string
  readonly effect: Effect
  readonly sample: readonly (SampledRequest & { readonly target: Effect['target'] })[]
  /** The estimated number of these requests in the last hour. */
  readonly requests: number
  /** The number of all successful requests of the site in that time. */
  readonly total: number
}

const NAMED_MAX = 3

/** Returns a sentence such as `shop.example: PUT /cart, 4 % of the last hour's requests (about 120), would get 405`. */
export function impactText({ site, effect, sample, requests, total }: Impact): string {
  const labelOf = effect.drops === 'name' ? ({ name }: SampledRequest) => name : pathLabels(sample)
  const labels = Array.from(groupBy(sample, labelOf), ([label, own]) => ({
    label,
    count: own.reduce((sum, each) => sum + each.requests, 0),
  })).sort((a, b) => b.count - a.count)
  const named = labels.slice(0, NAMED_MAX).map(({ label }) => label)
  const more = labels.length > NAMED_MAX ? ' and others' : ''
  const percent = Number(((100 * requests) / total).toPrecision(2))
  const share = `${percent} % of the last hour's requests (about ${thousands(Math.round(requests))})`
  const [first] = sample
  const example = first?.target ? `, such as ${first.path} to ${first.target.url}` : ''
  return `${site}: ${named.join(', ')}${more}, ${share}, ${effect.text}${example}`
}

/** Several paths of one folder get the label of the folder, such as `GET /product/*`. */
function pathLabels(sample: readonly SampledRequest[]): (request: SampledRequest) => string {
  const folderOf = ({ method, path }: SampledRequest): string =>
    `${method} ${path.replace(/(?<=.\/)[^/]*$/, '*')}`
  const folders = groupBy(sample, folderOf)
  return request => {
    const isShared = folders.get(folderOf(request))?.some(({ path }) => path !== request.path)
    return isShared ? folderOf(request) : `${request.method} ${request.path}`
  }
}
