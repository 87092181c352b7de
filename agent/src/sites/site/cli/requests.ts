/**
 * The HTTP requests that the `site` commands send to `/v1/sites/{name}`. This file also turns the
 * leader's refusals and warnings into lines for the terminal, which name flags instead of fields.
 *
 * An `Answer` is an HTTP response of the agent. The error code `SERVERS_SILENT` means that new
 * backends do not respond.
 */

import { refusingFindings, sendConfirmed } from '../../../cli/ask.ts'
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import { CommandError, EXIT, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import type { Answer } from '../../../cli/endpoint.ts'
import { strictRefusal } from '../../../platform/strict.ts'
import type { FieldError } from '../../../types/field-errors.ts'
import { adviceOf, type Finding, GUARD_REFUSED } from '../../../types/rules/guards.ts'
import { explainedError, newPartsOfSpec } from '../../changes/upgrade-advice.ts'
import { LOCAL_BACKENDS_DOWN } from '../../model/pools/reasons.ts'
import { SITES_PATH, type SiteChanged, type SiteInfo } from '../../model/sites/api-types.ts'
import { siteName } from '../../model/sites/site.ts'
import { flagTextForField } from './flag-names.ts'

/**
 * A write gets this much extra timeout, because the leader probes backends and waits for the
 * gateways before it responds.
 */
const WRITE_EXTRA_TIMEOUT_MS = 10_000

/** The leader has refused a change because its new backends do not respond. */
export class UnresponsiveBackendsError extends CommandError {
  /** Which backends do not respond, and why. */
  readonly finding: string

  constructor({ message, code }: CommandError, finding: Finding | undefined) {
    super(EXIT.failed, message, { status: 409, code })
    this.finding = finding?.message ?? message
  }
}

/** Validates and normalizes a site's name from the command line. Throws a usage error. */
export function parseName(text: string): string {
  const { data, error } = siteName.safeParse(text)
  if (data === undefined) throw usageError(`${JSON.stringify(text)} ${error?.issues[0]?.message}`)
  return data
}

function siteApiPath(name: string): string {
  return `${SITES_PATH}/${encodeURIComponent(name)}`
}

/**
 * Reads a site from the agent. Returns null if no site has this name.
 * @param query such as `?nginx=1`
 */
export async function readSite(
  { client }: Context,
  name: string,
  query = '',
): Promise<SiteInfo | null> {
  return client.get<SiteInfo>(siteApiPath(name) + query).catch((error: unknown) => {
    if (error instanceof CommandError && error.code === 'NO_SITE') return null
    throw error
  })
}

/**
 * Asks the leader to write or remove a site. With `--preview`, the leader only checks the change.
 * @param body the request body. If it has no `spec`, the site is removed.
 * @param mayWait true: sockets and loopback ports that do not respond yet are an `UnresponsiveBackendsError` too
 * @throws CommandError if the leader refuses
 */
export async function writeSite(
  context: Context,
  name: string,
  body: { readonly spec?: object; readonly [field: string]: unknown },
  mayWait = false,
): Promise<SiteChanged> {
  const { client, preview } = context
  const send = async (force: boolean): Promise<Answer> => {
    const path = context.checks.pathOf(siteApiPath(name), force)
    const request = jsonRequest(body.spec ? 'PUT' : 'DELETE', path, { ...body, preview })
    const answer = await sendWrite(client, request)
    const awaited = refusingFindings(answer).find(({ reason }) => reason === LOCAL_BACKENDS_DOWN)
    if (awaited && mayWait) throw new UnresponsiveBackendsError(answerError(answer), awaited)
    return answer
  }

  const answer = await sendConfirmed(context, send, finding =>
    findingLine(finding, body.spec ?? {}),
  )
  if (answer.status === 200) {
    const changed = parseBody<SiteChanged>(answer)
    // For a change that is rolled out in stages, the response describes the site before the
    // rollout. So the site is read again.
    const isStaged = changed.rollout !== undefined && changed.site !== null
    return isStaged ? { ...changed, site: await readSite(context, name) } : changed
  }

  // An older leader refuses options that it does not know. `explainedError` then names the option
  // and the release that it needs, which it finds in the list from `newPartsOfSpec`.
  const error = await explainedError(context, answerError(answer), () =>
    newPartsOfSpec(context.ruleKinds, body.spec),
  )
  if (error.code === 'SERVERS_SILENT')
    throw new UnresponsiveBackendsError(
      error,
      parseBody<{ findings: Finding[] }>(answer).findings[0],
    )
  const lines = refusalLines(error.code, answer, body.spec ?? {})
  if (lines === null) throw error
  throw new CommandError(EXIT.failed, lines.join('\n'), { status: answer.status, code: error.code })
}

/**
 * A preview is a PUT or DELETE too, because the leader runs the same checks as for a write.
 * `mayWrite` lets the client send such a request during a preview. `repeatable` lets it send the
 * request again if the response is lost.
 */
function sendWrite(
  client: Context['client'],
  request: ReturnType<typeof jsonRequest>,
): Promise<Answer> {
  const timeoutMs = client.timeoutMs + WRITE_EXTRA_TIMEOUT_MS
  return client.with({ mayWrite: true, timeoutMs }).send({ ...request, repeatable: true })
}

/**
 * Returns the lines of a refusal, each with the flag that it concerns. Returns null if the leader's
 * own message should be printed instead.
 */
function refusalLines(code: string | null, answer: Answer, spec: object): string[] | null {
  if (code === 'BAD_SITE') {
    const { errors } = parseBody<{ errors: FieldError[] }>(answer)
    return errors.map(({ field, message }) =>
      [flagTextForField(field, spec, true), message].filter(Boolean).join(': '),
    )
  }
  if (code !== GUARD_REFUSED) return null
  const refusing = refusingFindings(answer)
  // A warning refuses only in strict mode, and the message says how to turn that mode off. A
  // change that cannot work keeps the leader's message.
  if (refusing.some(({ severity }) => severity === 'refuse')) return null
  const lines = refusing.map(finding => findingLine(finding, spec))
  return [strictRefusal(lines, '--no-strict')]
}

/**
 * Returns the warnings of a write. Each warning ends with the flag that it concerns.
 */
export function warningLines({ findings, warnings, site }: SiteChanged): readonly string[] {
  return findings?.map(finding => findingLine(finding, site?.spec ?? {})) ?? warnings
}

function findingLine(finding: Finding, spec: object): string {
  const { field } = finding
  const flags = field === undefined ? '' : flagTextForField(field, spec, false)
  return flags === '' ? adviceOf(finding) : `${adviceOf(finding)} [${flags}]`
}
