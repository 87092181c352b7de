/**
 * Lets `sites/stages` drive the trial pushes of config sync. A trial push runs on one gateway
 * first; the rollout code watches that gateway, and then promotes the push to all gateways or
 * withdraws it.
 */
import type { Condition, Trials } from '../../model/stages/trials.ts'
import type { GatewayReport } from './gateways.ts'
import type { Revisions } from './revisions.ts'

export function createTrialControl(revisions: Revisions): Trials {
  const { store, gateways } = revisions
  return {
    // The store's `head` record calls the trial push `canary`.
    current: async () => (await store.head()).head.canary,
    // `trialSecret` is the token of the client that started the trial push.
    conditionOf: async node =>
      conditionOf(await gateways.report(node, revisions.trialSecret), await store.trialIndex(node)),
    finish: (id, failure) => revisions.finishTrial(id, failure),
  }
}

/**
 * Tells from a gateway's report whether it runs the trial push, is still loading it, or has failed.
 * @param trialIndex the log index from which the gateway has the trial push's configuration
 */
export function conditionOf(report: GatewayReport, trialIndex: number): Condition {
  // `index` is the log index of the files that nginx runs, and `tried` that of the newest files
  // tested. `toldMs` is the report's age. `runsCanaries` says that the gateway can run
  // trial pushes.
  const { state, index, tried, error, toldMs, runsCanaries = false } = report
  if (state === 'stopped') return { kind: 'failed', why: 'nginx is not running' }
  if (state === 'rejected' && (tried ?? 0) >= trialIndex)
    return { kind: 'failed', why: error ?? state }
  if (runsCanaries && ['ok', 'pending'].includes(state) && (index ?? 0) >= trialIndex)
    return { kind: 'running', ageMs: toldMs ?? 0 }
  const cause = error ?? `its state is ${state}`
  return { kind: 'loading', why: `it does not run the configuration: ${cause}` }
}
