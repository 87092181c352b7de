/**
 * Formats a rollout for the terminal: one line for `rollout list` and for the progress of
 * `--staged`, and the details for `rollout show`.
 */
import { formatTable, joinLines } from '../../../cli/context.ts'
import type { Figures, RolloutList } from '../../model/stages/api-types.ts'
import { gatewaysText } from '../../model/stages/words.ts'

/** A rollout as `GET /v1/rollouts` lists it, with the progress of its current stage. */
export type ListedRollout = RolloutList['rollouts'][number]

/** Returns a text such as `stage 1 of 3 on gw2`. */
export function stageText(rollout: Omit<ListedRollout, 'progress'>): string {
  const { stage, stages, gateways } = rollout
  if (gateways.length === 0) return 'no gateway has it yet'
  return `stage ${stage} of ${stages.length} on ${gatewaysText(rollout)}`
}

/**
 * Describes the state in one line, without the rollout's number. `progress.changed` has the traffic
 * of the gateways with the change.
 */
export function stateText(rollout: ListedRollout): string {
  const { state, reason, seconds, progress, gateways } = rollout
  if (state === 'completed') return `completed, on all gateways${reason && ` (${reason})`}`
  if (state === 'withdrawn') {
    const from = gateways.length > 0 ? ` from ${gatewaysText(rollout)}` : ''
    return `withdrawn${from}: ${reason}`
  }
  if (state === 'waiting') return `waiting, ${stageText(rollout)}: ${progress?.note ?? reason}`
  if (progress === null) return stageText(rollout)

  const { watchedSeconds, changed, note } = progress
  const requests = changed.requests > 0 ? `, ${changed.requests} requests` : ''
  return `${stageText(rollout)}, ${watchedSeconds} of ${seconds} s${requests}: ${note}`
}

/**
 * Returns the output of `rollout show`. During a stage, a table compares the traffic of the
 * gateways with and without the change.
 */
export function detailText(rollout: ListedRollout): string {
  const { id, summary, author, startedAt, stages, progress } = rollout
  const lines = [
    `rollout ${id}: ${summary}, by ${author}, ${new Date(startedAt).toISOString()}`,
    stateText(rollout),
  ]
  if (progress === null) return joinLines(lines)

  const table = formatTable([
    ['', 'gateways', 'requests', 'errors', 'refusals', 'redirects', '4xx', 'p95'],
    rowOf('changed', progress.changed),
    rowOf('unchanged', progress.unchanged),
  ])
  return [joinLines(lines), `gateways in each stage: ${stages.join(', ')}`, '', table].join('\n')
}

function rowOf(name: string, figures: Figures): string[] {
  // `missing` counts the 4xx responses other than the refusals by rules. `p95` is in seconds.
  const { gateways, requests, errors, refusals, redirects, missing, p95 } = figures
  const percent = (count: number): string =>
    requests === 0 ? '-' : `${((100 * count) / requests).toFixed(1)} %`
  const latency = p95 === null ? '-' : `${Math.round(1000 * p95)} ms`
  const shares = [errors, refusals, redirects, missing].map(percent)
  return [name, `${gateways}`, `${requests}`, ...shares, latency]
}
