import { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { distinctFindings, FINDINGS_MAX, type Finding } from '../../model/rules/findings.ts'
import type { RuleKind, RuleView } from '../../model/rules/kind.ts'
import { placementFindings } from './placement.ts'
import { trafficFindings } from './traffic.ts'

/** @param dump output of `nginx -T` @param view null: the rules are not known, and no compiler adds to the files */
export function findingsOf(
  dump: string,
  kinds: readonly RuleKind[],
  view: RuleView | null,
): Finding[] {
  const nginx = new HostNginx(dump, { isFinal: view === null })
  const all = [
    ...kinds.flatMap(kind => kind.audit?.(nginx, view?.all(kind) ?? new Map()) ?? []),
    ...placementFindings(nginx, kinds),
    ...trafficFindings(nginx),
  ]
  return distinctFindings(all).slice(0, FINDINGS_MAX)
}
