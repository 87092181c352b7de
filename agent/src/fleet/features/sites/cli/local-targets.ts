/**
 * What `site set` does before it gives a working site a socket, a loopback port or a directory that
 * some gateway lacks. The leader only warns about such a change. So the command previews the change,
 * gives new backends time to start, and asks at a terminal.
 */
import { askTerminal, mayAsk, type YesOption } from '../../../../cli/ask.ts'
import type { Context } from '../../../../cli/context.ts'
import { waitFor } from '../../../../framework/platform/wait.ts'
import type { Finding } from '../../../../shared/model/rules/guards.ts'
import { LOCAL_BACKENDS_DOWN, LOCAL_TARGET_LOST } from '../../../model/pools/reasons.ts'
import { locationsOf } from '../../../model/sites/parts.ts'
import type { SiteSpec } from '../../../model/sites/site.ts'
import { findingLine, previewFindings } from './requests.ts'

const POLL_MS = 250

interface TargetChange {
  readonly name: string
  readonly before: SiteSpec
  readonly spec: SiteSpec
  /** The longest wait for new backends. */
  readonly waitMs: number
}

/** @throws CommandError if the user declines */
export async function awaitLocalTargets(
  context: Context,
  { name, before, spec, waitMs }: TargetChange,
  options: YesOption,
): Promise<void> {
  if (targetsOf(before) === targetsOf(spec)) return
  const isAwaited = ({ reason }: Finding): boolean => reason === LOCAL_BACKENDS_DOWN
  const read = (): Promise<readonly Finding[]> => previewFindings(context, name, { spec })

  const first = await read()
  const awaited = first.find(isAwaited)
  if (awaited && waitMs > 0 && !context.json)
    context.stderr.write(`waiting up to ${waitMs / 1000} s: ${awaited.message}\n`)
  const findings = await waitFor({
    first,
    read,
    waitMs: found => (found.some(isAwaited) ? waitMs : 0),
    pollMs: POLL_MS,
  })

  // In strict mode, the write is refused instead.
  const lost = findings.filter(({ reason }) => LOCAL_TARGET_LOST.includes(reason))
  if (lost.length === 0 || !mayAsk(context, options) || (await context.checks.isStrict())) return
  context.checks.warn(lost.map(finding => findingLine(finding, spec)))
  await askTerminal(context, 'Go on?', options)
}

/** Returns a text that changes with the site's backends, its directories and its gateways. */
function targetsOf(spec: SiteSpec): string {
  const targets = locationsOf(spec)
    .map(([, { to, php, backup, directory }]) => [to, php, backup, directory])
    .filter(fields => fields.some(Boolean))
  return JSON.stringify([spec.group, targets])
}
