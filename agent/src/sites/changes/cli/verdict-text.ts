/**
 * Prints the verdict on a change of rules: whether it is active on all gateways, and which gateways
 * are behind and why. confirm.ts calls this after its wait. In a cluster with edges (gateways that
 * are not Raft members), the output ends with a count, such as "active on 998 of 1,000".
 */

import { type Report, reportChange } from '../../../cli/changes.ts'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import {
  activeLines,
  countNodes,
  groupByReason,
  type NodesBehind,
} from '../../../types/gateways/progress-text.ts'
import type { Verdict } from '../../model/gateways/verdict.ts'

/** The field `inForce` of `--json`: the change is active on `count` out of `of` gateways. */
interface ActiveCount {
  readonly count: number
  readonly of: number
  /** The gateways that are behind, grouped by the reason. */
  readonly lacking: readonly Pick<NodesBehind, 'nodes' | 'why'>[]
}

export interface CountingContext extends Context {
  /** Receives the count, so that `reportAndConfirm` can add it to the JSON output. */
  readonly onCount?: (count: ActiveCount) => void
}

export const NOT_EVERYWHERE = 'stored, but not active everywhere:'
export const NOT_ON_EVERY_GATEWAY = 'stored, but not active on every gateway:'

/**
 * Prints what a change has done (`report`), and calls `confirm`, which waits until the change is
 * active. With `--json`, the output is a single object that includes the count of gateways. So it
 * is printed after `confirm` has ended, even if `confirm` fails.
 */
export async function reportAndConfirm(
  context: Context,
  report: Report,
  confirm: (context: CountingContext) => Promise<void>,
): Promise<void> {
  if (!context.json) {
    reportChange(context, report)
    return confirm(context)
  }
  let { json } = report
  const onCount = (count: ActiveCount): void => {
    json = { ...json, inForce: count }
  }
  try {
    await confirm({ ...context, onCount })
  } finally {
    reportChange(context, { ...report, ...(json && { json }) })
  }
}

/** Returns the error for a change that is stored but not known to be active: exit status 3. */
export function notActiveError(...lines: readonly string[]): CommandError {
  return new CommandError(EXIT.unsettled, lines.join('\n'), null)
}

/** Returns one line for each gateway that is behind. */
export function behindGatewayLines(behind: readonly NodesBehind[]): string[] {
  return behind.flatMap(({ nodes, why }) => nodes.map(node => `${node}: ${why}`))
}

/** Returns warnings about members that do not respond. Such members do not fail the command. */
export function unreachableWarnings({ behind }: Verdict): string[] {
  return behind
    .filter(({ obstacle }) => obstacle === 'unreachable')
    .flatMap(({ nodes, why }) =>
      nodes.map(node => `${node} has not applied the change yet: ${why}`),
    )
}

export function printWarnings({ stderr }: Pick<Context, 'stderr'>, lines: readonly string[]): void {
  for (const line of lines) stderr.write(`warning: ${line}\n`)
}

/**
 * Prints on how many gateways the change is active, in a cluster with edges.
 * @param check a further check, which runs just before success is reported
 * @throws CommandError unless the verdict is `active`
 */
export async function reportActiveCount(
  context: CountingContext,
  { result, total, behind, failures }: Verdict,
  check?: () => Promise<void>,
): Promise<void> {
  // List the gateways that fail the command first, and then the others that are behind. `failures`
  // is a subset of `behind`, and shares its `nodes` arrays.
  const failing = new Set(failures.map(({ nodes }) => nodes))
  const sorted = [...failures, ...behind.filter(({ nodes }) => !failing.has(nodes))]
  const lacking = groupByReason(sorted).map(({ nodes, why }) => ({ nodes, why }))
  context.onCount?.({ count: total - countNodes(behind), of: total, lacking })

  // `activeLines` returns a line with the count, followed by lines about the gateways that are
  // behind.
  const text = activeLines(total, sorted).join('\n')
  if (result !== 'active') throw notActiveError(`stored, but only ${text}`)
  await check?.()
  if (!context.json && total > 0) context.stdout.write(`${text}\n`)
}
