/**
 * The web page of release 1.2 fails on alerts that it does not know. So newer alerts travel in
 * `newerConditions`, which an agent of that release ignores.
 */
import type { AlertName } from '../../../shared/model/alerts.ts'
import type { Condition } from '../../../shared/model/recording.ts'

const ALERTS_OF_1_2: ReadonlySet<AlertName> = new Set([
  'RaftNginxNoLeader',
  'RaftNginxTakeover',
  'RaftNginxQuarantined',
  'RaftNginxDataUndecided',
  'RaftNginxDiskNearlyFull',
  'RaftNginxAgentDown',
  'RaftNginxNotReady',
  'RaftNginxLeaderChanges',
  'RaftNginxSlowDisk',
  'RaftNginxCertificateExpires',
  'RaftNginxConfigSync',
  'RaftNginxRulesNotInForce',
  'RaftNginxRulesNotCompiled',
  'RaftNginxOpening',
  'RaftNginxSecrets',
  'RaftNginxBackups',
  'RaftNginxNginxDown',
  'RaftNginxPoolDown',
  'RaftNginxSiteErrors',
  'RaftNginxSiteNotServed',
  'RaftNginxRolloutWithdrawn',
  'RaftNginxRolloutWaits',
  'RaftNginxEdgesOff',
  'RaftNginxEdgesInTrouble',
  'RaftNginxEdgeNotFollowing',
])

export function splitByRelease(
  all: readonly Condition[],
): Record<'conditions' | 'newerConditions', Condition[]> {
  return {
    conditions: all.filter(({ alert }) => ALERTS_OF_1_2.has(alert)),
    newerConditions: all.filter(({ alert }) => !ALERTS_OF_1_2.has(alert)),
  }
}
