/** The commands' requests to `/v1/sites`. */

import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import { CommandError, EXIT, failure, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { explainedError, newPartsOfSpec } from '../../../legacy/changes/unknown-parts.ts'
import { TOO_OLD_FOR } from '../../../legacy/model/upgrade-messages.ts'
import {
  type FieldError,
  SITES_PATH,
  type SiteChanged,
  type SiteInfo,
} from '../../../model/sites/api-types.ts'
import { valueAt } from '../../../model/sites/options/option.ts'
import { FLAGS, VALUE_FIELDS } from '../../../model/sites/options/table.ts'
import { siteName } from '../../../model/sites/site.ts'

/** The leader asks servers and waits for the gateways before it responds. */
const WRITE_MS = 10_000
const OPTIONS = [
  ...[...FLAGS].map(([name, { path }]) => [name, path] as const),
  ['user', 'access.passwords'] as const,
]
const MAPS = VALUE_FIELDS.flatMap(({ path, option }) => (option.type.kind === 'map' ? path : []))

export function parseName(text: string): string {
  const { data, error } = siteName.safeParse(text)
  if (data === undefined) throw usageError(`${JSON.stringify(text)} ${error?.issues[0]?.message}`)
  return data
}

function pathOf(name: string): string {
  return `${SITES_PATH}/${encodeURIComponent(name)}`
}

/** Null if no site has this name. @param query such as `?nginx=1` */
export async function readSite(
  { client }: Context,
  name: string,
  query = '',
): Promise<SiteInfo | null> {
  return client.get<SiteInfo>(pathOf(name) + query).catch((error: unknown) => {
    if (!(error instanceof CommandError) || error.status !== 404) throw error
    if (error.code === 'NO_SITE') return null
    throw failure(TOO_OLD_FOR.gatewayCommand)
  })
}

/** @param body without `spec` it removes the site */
export async function writeSite(
  context: Context,
  name: string,
  body: { readonly spec?: object; readonly [field: string]: unknown },
): Promise<SiteChanged> {
  const { client, preview } = context
  const request = jsonRequest(body.spec ? 'PUT' : 'DELETE', context.checks.pathOf(pathOf(name)), {
    ...body,
    preview,
  })
  // The leader makes the preview, with the checks of the write.
  const patient = client.with({ mayWrite: true, timeoutMs: client.timeoutMs + WRITE_MS })
  const answer = await patient.send({ ...request, repeatable: true })
  if (answer.status === 200) {
    const changed = parseBody<SiteChanged>(answer)
    // The response to a staged change is from before its rollout.
    const isOld = changed.rollout !== undefined && changed.site !== null
    return isOld ? { ...changed, site: await readSite(context, name) } : changed
  }
  const error = await explainedError(context, answerError(answer), () =>
    newPartsOfSpec(context.ruleKinds, body.spec),
  )
  if (error.code !== 'BAD_SITE') throw error
  const lines = parseBody<{ errors: FieldError[] }>(answer).errors.map(
    ({ field, message }) => optionOf(field, body.spec ?? {}) + message,
  )
  throw new CommandError(EXIT.failed, lines.join('\n'), { status: answer.status, code: error.code })
}

/** `paths.0.to.1` → `--path /api --to: ` */
function optionOf(whole: string, spec: object): string {
  const [, holder = '', field = ''] = /^(?:((?:paths|limits)\.\d+)\.)?(.*)$/s.exec(whole) ?? []
  if (/^(?:name|aliases)/.test(whole)) return ''
  const path = holder && valueAt(spec, `${holder}.path`)
  const [option = field.replace('rate', 'limit')] =
    OPTIONS.find(([, own]) => `${field}.`.startsWith(`${own}.`) || own.startsWith(`${field}.`)) ??
    []
  const value = valueAt(spec, whole)
  const isShown = typeof value === 'string' && value.length <= 80 && !/^(?:to|backup)\b/.test(field)
  const map = MAPS.find(own => field.startsWith(`${own}.`))
  const key = map === undefined ? undefined : field.slice(map.length + 1)
  const words = [
    path && `--path ${path}`,
    option !== 'path' && `--${option}`,
    key ?? (isShown && option !== 'path' && value),
  ]
  return `${words.filter(Boolean).join(' ')}: `
}
